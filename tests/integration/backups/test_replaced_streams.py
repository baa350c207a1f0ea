"""A query is behind while its stream is deleted or archived, used again, and shortened."""

from contextlib import nullcontext

import pytest

from calliope import EventsRemovedError, Journal, UntypedEvent
from calliope.streams import reading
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


async def test_a_removal_during_a_read_does_not_hide_the_new_stream(journal, monkeypatch):
    async def read_and_shorten(*arguments, **named):
        monkeypatch.undo()
        page = await journal.store.read_stream(*arguments, **named)
        await shorten(journal, 4)
        return page

    records = journal.event_stream("a", UntypedEvent).live_records().open()
    await records.pull(10)
    await removing(journal.store).delete_stream("a")
    await write(journal, "aaaaa")
    journal.store.tail.reset(await journal.head())
    monkeypatch.setattr(journal.store, "read_stream", read_and_shorten)
    with pytest.raises(EventsRemovedError):
        await records.pull(10)
    await records.aclose()


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("query", ["new", "running", "live"])
async def test_a_query_of_a_stream_that_is_archived_as_a_whole_raises_or_warns(
    journal, tmp_path, query, is_archived, monkeypatch, caplog
):
    monkeypatch.setattr(reading, "PAGE_RECORDS_MAX", 1)
    stream = journal.event_stream("a", UntypedEvent)
    records = (stream.live_records() if query == "live" else stream.records()).open()
    if query != "new":
        await records.pull(1)
    await (
        journal.archive(tmp_path / "old.db", prefix="a", whole_streams=True)
        if is_archived
        else journal.delete_stream("a")
    )
    written = await write(journal, "a" if query == "live" else "")
    journal.store.tail.reset(await journal.head())
    assert await journal.event_stream("unused", UntypedEvent).records().run_collect() == []
    assert not caplog.text
    if is_archived and query != "live":  # the live one continues with a new stream of that id
        with pytest.raises(EventsRemovedError, match="archived as a whole"):
            await records.pull(1)
    else:
        assert (await records.pull(1), caplog.text.count("archived as a whole")) == (written, is_archived)
    await records.aclose()
