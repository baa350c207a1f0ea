"""A live query is behind while its stream is deleted, used again, and shortened."""

from contextlib import nullcontext

import pytest

from calliope import EventsRemovedError, Journal, UntypedEvent
from calliope.testing.removal_contract import removing
from tests.unit.retention.journals import write

pytestmark = pytest.mark.anyio


@pytest.fixture(params=["memory", "sqlite", "postgres", "nats"])
async def journal(request, new_url):
    async with Journal.open("memory://" if request.param == "memory" else new_url(request.param)) as opened:
        await write(opened, "aaab")
        yield opened


async def shorten(journal, through):
    """Also empty the recent events in memory, as many later ones would."""
    await removing(journal.store).remove_events("a", through=through)
    journal.store.tail.reset(await journal.head())


@pytest.mark.parametrize("skip_removed", [False, True])
@pytest.mark.parametrize("removed", [1, 3, 4], ids=["fewer than it has seen", "as many", "more"])
async def test_it_misses_no_event_of_the_new_stream_unless_it_may(journal, removed, skip_removed):
    records = journal.event_stream("a", UntypedEvent).live_records(skip_removed=skip_removed).open()
    assert len(await records.pull(10)) == 3
    await removing(journal.store).delete_stream("a")
    written = await write(journal, "aaaaa")
    await shorten(journal, removed)
    with nullcontext() if skip_removed else pytest.raises(EventsRemovedError):
        assert await records.pull(10) == written[removed:]
    await records.aclose()


@pytest.mark.parametrize("removed", [1, 3])
async def test_the_removal_of_events_that_it_has_seen_changes_nothing(journal, removed):
    records = journal.event_stream("a", UntypedEvent).live_records().open()
    assert len(await records.pull(10)) == 3
    written = await write(journal, "aa")
    await shorten(journal, removed)
    assert await records.pull(10) == written
    await records.aclose()
