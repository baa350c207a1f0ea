"""0.3.0 reads what this release stores for decisions; a program of this release notices a subclass that it lacks."""

import os
import subprocess
import sys

import pytest

from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.releases("0.3.0")

COMMON = """
import asyncio, sys
from dataclasses import dataclass
from calliope import *

@event(tags="seat:{seat}")
@dataclass
class Booked:
    seat: int

async def main():
    async with Journal.open(sys.argv[1]) as journal:
        hall = journal.event_stream("hall", Booked)
"""

WRITES = """
        class ByPhone(Booked): pass
        await hall.persist([Booked(1)] * 1_000)
        await hall.persist([ByPhone(7), Booked(8)], metadata={"by": "ada"}, event_id="1")
        await journal.delete_events(stream_id="hall", tags="seat:1")
        await journal.read(Query(tags="seat:7", types=Booked))
"""

READS = """
        for each in await journal.records(tags="seat:7", event_type=UntypedEvent).run_collect():
            print(each.id, each.type, sorted(each.tags), dict(each.metadata))
"""

DECIDES = """
        for seat in (9, 7):
            try:
                await hall.persist(Booked(seat), unless=Condition(Query(tags=f"seat:{seat}", types=Booked)))
            except UnknownEventTypeError as error:
                print(seat, error.type)
"""


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_the_bases_of_a_subclass_are_invisible_to_0_3_0(request, tmp_path, old, new, store):
    url = "j.db" if store == "sqlite" else url_of_schema(request.getfixturevalue("postgres_url"), new_schema())

    def run(release, steps: str) -> str:
        command = [sys.executable, "-P", "-c", f"{COMMON}{steps}\nasyncio.run(main())", url]
        environment = os.environ | {"PYTHONPATH": str(release)}
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True).strip()

    run(new, WRITES)
    assert run(old, READS) == run(new, READS) == "1 ByPhone ['seat:7'] {'by': 'ada'}"
    assert run(new, DECIDES) == "7 ByPhone"
