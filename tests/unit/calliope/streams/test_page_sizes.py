"""How many records a query reads at once. On a server, each read is a round trip."""

import pytest

from calliope import Journal
from calliope.stores.memory import MemoryStore
from tests.unit.calliope.orders import Paid

pytestmark = pytest.mark.anyio


@pytest.fixture
async def journal(anyio_backend):
    async with Journal.open("memory://") as opened:
        await opened.event_stream("a", Paid).persist([Paid(amount) for amount in range(600)])
        yield opened


@pytest.fixture
def limits(journal, monkeypatch):
    """The limit of each read of the store."""
    found = []

    def noting(read):
        return lambda *arguments, **named: found.append(named["limit"]) or read(*arguments, **named)

    for name in ("read_stream", "read_backwards"):
        monkeypatch.setattr(MemoryStore, name, noting(getattr(MemoryStore, name)))
    return found


async def test_a_short_take_reads_only_its_events(journal, limits):
    assert await journal.event_stream("a", Paid).query(5).take(3).run_collect() == [Paid(5), Paid(6), Paid(7)]
    assert limits == [3]


async def test_a_short_take_of_the_newest_events_needs_one_read(journal, limits):
    records = await journal.newest_records(event_type=Paid).take(3).run_collect()
    assert [record.data for record in records] == [Paid(599), Paid(598), Paid(597)]
    assert limits == [3]


async def test_a_query_that_needs_more_than_its_first_demand_goes_on_in_large_pages(journal, limits):
    rare = journal.event_stream("a", Paid).query().filter(lambda event: event.amount % 250 == 0)
    assert await rare.take(3).run_collect() == [Paid(0), Paid(250), Paid(500)]
    assert limits == [3, 256, 256]


async def test_a_loop_begins_with_a_large_page_forwards_and_with_one_record_backwards(journal, limits):
    for source in (journal.event_stream("a", Paid).query(), journal.newest_records(event_type=Paid)):
        async for _ in source:
            break
    assert limits == [256, 1]
