"""Programs of 0.3.0 write, remove, search and verify in a journal that has the index of types."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]

WRITE_AND_SEARCH = """
import asyncio, sys
from calliope import Journal, Query, UntypedEvent

async def main(url, turn):
    async with Journal.open(url) as journal:
        stream = journal.event_stream(turn, UntypedEvent)
        for _ in range(2):
            await stream.persist([UntypedEvent("Common", 0)] * 2_500 + [UntypedEvent("Rare", turn)])
        if turn == "3":
            await journal.delete_stream("1")
        found = await journal.read(Query(types="Rare", skip_removed=True), event_type=UntypedEvent)
        print(*[event.data for event in found.events])

asyncio.run(main(*sys.argv[1:]))
"""


def run(release: Path, *arguments: str) -> str:
    environment = {**os.environ, "PYTHONPATH": str(release)}
    return subprocess.check_output([sys.executable, *arguments], cwd=release, env=environment, text=True).strip()


def take_turns(url: str, old: Path, new: Path) -> None:
    found = [run(release, "-c", WRITE_AND_SEARCH, url, str(turn)) for turn, release in enumerate([old, new] * 2, 1)]
    assert found == ["1 1", "1 1 2 2", "2 2 3 3", "2 2 3 3 4 4"]


def test_both_releases_take_turns_on_a_file(old: Path, new: Path, tmp_path: Path) -> None:
    path = str(tmp_path / "journal.db")
    take_turns(path, old, new)
    for release in (old, new):
        run(release, "-c", "import sys, replication.cli; sys.exit(replication.cli.main())", "verify", path)
    has_other_tables = (
        "import apsw, sys; from calliope.stores.sqlite.schema import has_other_tables;"
        " print(has_other_tables(apsw.Connection(sys.argv[1])))"
    )
    assert run(old, "-c", has_other_tables, path) == "False"


def test_both_releases_take_turns_on_postgres(old: Path, new: Path, postgres_url: str) -> None:
    take_turns(url_of_schema(postgres_url, new_schema()), old, new)
