"""A search decodes the classes that it is given as `types`, also if the journal was not used with them yet."""

from dataclasses import dataclass

import pytest

from calliope import Journal, Query
from calliope.domain import DerivedStream

pytestmark = pytest.mark.anyio


@dataclass
class Settled:
    amount: int


@dataclass
class SettledLate(Settled):
    pass


@dataclass
class Waived:
    pass


async def first_read(journal, types):
    return (await journal.read(Query(types=types))).records[0]


SEARCHES = {
    "records": lambda journal, types: journal.records(types=types).run_first(),
    "newest": lambda journal, types: journal.newest_records(types=types).run_first(),
    "live": lambda journal, types: journal.live_records(types=types, prefix="ti").run_first(),
    "derived": lambda journal, types: DerivedStream(journal, "all", types=types).query().run_first(),
    "read": first_read,
}


@pytest.mark.slow
@pytest.mark.parametrize("search", SEARCHES.values(), ids=SEARCHES)
async def test_a_search_by_class_works_after_a_restart(tmp_path, search):
    async with Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("till", Settled).persist(SettledLate(3))
    for types in (SettledLate, Settled | Waived, ["other", Settled, SettledLate]):
        async with Journal.open(tmp_path / "shop.db") as journal:
            assert (await search(journal, types)).data == SettledLate(3)
