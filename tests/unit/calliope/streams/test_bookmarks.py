"""`Journal.bookmark`, and the queries that continue after its text. The tests with servers are in `integration`."""

import shutil
import sys
from contextlib import aclosing
from dataclasses import dataclass
from typing import Annotated

import anyio
import pytest

from calliope import (
    Condition,
    ConditionFailedError,
    Journal,
    JournalClosedError,
    Query,
    StaleBookmarkError,
    StorageError,
)
from calliope.copying import back_up, restore
from calliope.domain import DerivedStream, InMemory, Projection
from calliope.events.bookmark import Bookmark
from calliope.personal import Personal
from calliope.retention.same_event import bookmark_at
from calliope.synchronous import SyncJournal
from calliope.web import feed_id
from calliope.web.feed_ids import why_stale
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio


@dataclass
class Placed:
    number: int


@dataclass
class Measured:
    degrees: int


@dataclass
class Registered:
    customer: str
    pin: Annotated[str | None, Personal("customer")]


async def place(journal, *numbers):
    """Return the bookmark of the last of some new orders."""
    for number in numbers:
        reply = await journal.event_stream(f"order-{number}", Placed).persist(Placed(number))
    return await journal.bookmark(reply.records[0])


async def numbers_after(journal, after, **options):
    return [record.data.number async for record in journal.records(after, types=Placed, **options)]


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


async def test_a_query_continues_after_a_bookmark(journal):
    bookmark = await place(journal, 1, 2)
    await place(journal, 3, 4)
    assert await numbers_after(journal, "0") == [1, 2, 3, 4]
    assert await numbers_after(journal, bookmark) == await numbers_after(journal, "2") == [3, 4]
    assert await numbers_after(journal, bookmark, until=3) == [3]
    async with aclosing(aiter(journal.live_records(bookmark, prefix="order-5", event_type=Placed))) as live:
        await place(journal, 5)
        assert (await anext(live)).data == Placed(5)


async def test_each_run_of_a_source_begins_at_its_bookmark(journal):
    source = journal.records(await place(journal, 1), types=Placed)
    await place(journal, 2)
    assert [len(await source.run_collect()) for _ in range(2)] == [1, 1]


async def test_the_texts_of_feeds_and_reads_are_bookmarks_too(journal):
    bookmark = await place(journal, 1, 2)
    page = await journal.read(Query(types=Placed))
    assert bookmark == page.bookmark == await feed_id(journal, 2)
    await journal.delete_stream("order-1")
    texts = [(await journal.read(Query(types=Placed))).bookmark, await feed_id(journal, 2)]
    await place(journal, 3)
    assert [await numbers_after(journal, text) for text in texts] == [[3], [3]]


async def test_a_bare_text_beyond_the_end_is_refused(journal):
    with pytest.raises(StaleBookmarkError, match="position 7"):
        await numbers_after(journal, "7")


READS = {
    "records": lambda journal, after: journal.records(after).run_collect(),
    "up to the end": lambda journal, after: journal.records(after, until=1).run_collect(),
    "live_records": lambda journal, after: journal.live_records(after).run_first(),
    "read": lambda journal, after: journal.read(Query(), after=after),
}


@pytest.mark.parametrize("read", READS)
async def test_an_integer_beyond_the_end_is_refused(journal, read):
    await place(journal, 1)
    end = await journal.head()
    assert await numbers_after(journal, end) == []
    with pytest.raises(StaleBookmarkError, match=f"after={end + 1} .* before a restore"), anyio.fail_after(60):
        await READS[read](journal, end + 1)


async def test_a_condition_beyond_the_end_fails(journal):
    with pytest.raises(ConditionFailedError, match="has lost the events"):
        await journal.event_stream("orders", Placed).persist(Placed(1), unless=Condition(Query(), after=7))


async def test_the_bookmark_of_another_journal_is_refused(journal):
    await journal.event_stream("other", Placed).persist(Placed(2))
    async with Journal.open("memory://") as other:
        bookmark = await place(other, 1)
        with pytest.raises(ValueError, match=f"is from journal {journal.id}"):
            await other.bookmark(await journal.records().run_first())
    with pytest.raises(StaleBookmarkError, match="from another journal"):
        await numbers_after(journal, bookmark)
    with pytest.raises(StaleBookmarkError):
        await journal.read(Query(), after=bookmark)


@pytest.mark.parametrize("method", ["records", "live_records"])
@pytest.mark.parametrize("text", ["", "now", "-1", "1-xyz", "0-9f3a01bc"])
async def test_a_malformed_text_is_no_sign_of_a_restore(journal, method, text):
    with pytest.raises(ValueError, match='or "0" for the start') as raised:
        getattr(journal, method)(text)
    assert type(raised.value) is ValueError


async def test_a_bookmark_needs_one_record_and_an_open_journal():
    async with Journal.open("memory://") as journal:
        await place(journal, 1)
        batch = await journal.records().run_collect()
        for wrong in (batch, batch[0].data, 1):
            with pytest.raises(TypeError, match="takes one record"):
                await journal.bookmark(wrong)
    with pytest.raises(JournalClosedError):
        await journal.bookmark(batch[0])


async def test_a_call_that_takes_only_integers_says_what_to_use(journal):
    bookmark = await place(journal, 1)
    plain, derived = journal.event_stream("order-1", Placed), DerivedStream(journal, "all")
    shared = journal.replicated_event_stream("shared", Placed, replica_id="oslo", follows="observed")
    calls = [derived.query, derived.live_query, shared.conflicts]
    calls += [getattr(each, name) for each in (plain, shared) for name in ("query", "live_query", "live_records")]
    calls += [lambda text: journal.records("0", until=text), lambda text: journal.newest_records(until=text)]
    for call in calls:
        with pytest.raises(TypeError, match=r"must be an int, not '1-.*journal\.live_records"):
            call(bookmark)
    with pytest.raises(ValueError, match=r"Pass record\.position"):
        Projection("orders", journal, InMemory(list), after=bookmark)


async def test_a_query_after_an_integer_does_no_work_for_bookmarks(journal):
    await place(journal, 1, 2)
    files = set()
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        await journal.records(1).run_drain()
        await journal.live_records(1).run_first()
    finally:
        sys.setprofile(None)
    assert [name for name in files if name.endswith("reading.py")]
    assert not [name for name in files if name.endswith(("/bookmarks.py", "same_event.py", "removal_count.py"))]


async def test_a_slow_reader_asks_the_store_once_for_each_page(journal, monkeypatch):
    await journal.event_stream("orders", Placed).persist([Placed(1)] * 200)
    read_all, reads = journal.store.read_all, []

    async def counted(*arguments, **options):
        reads.append(options)
        return await read_all(*arguments, **options)

    monkeypatch.setattr(journal.store, "read_all", counted)
    async with aclosing(journal.live_records("0").open()) as inlet:
        for _ in range(200):
            await inlet.pull(1)
    assert len(reads) == 1


REMOVALS = {
    "archived": lambda journal: journal.archive(stream_id="order-1"),
    "archived as a whole": lambda journal: journal.archive(stream_id="order-1", whole_streams=True),
    "deleted": lambda journal: journal.delete_events(stream_id="order-1"),
    "deleted as a whole": lambda journal: journal.delete_stream("order-1"),
}


@pytest.mark.parametrize("removal", REMOVALS)
async def test_removing_its_event_concerns_neither_a_bookmark_nor_a_running_query(tmp_path, removal):
    async with Journal.open(tmp_path / "shop.db", archive=tmp_path / "old.db") as journal:
        await journal.event_stream("order-1", Placed).persist(Placed(0))
        await place(journal, 1)
        async with aclosing(aiter(journal.live_records("0", types=Placed))) as live:
            first, _ = await anext(live), await anext(live)
            bookmarks = [await journal.bookmark(first)]
            await REMOVALS[removal](journal)
            bookmarks.append(await journal.bookmark(first))
            await place(journal, 2)
            assert (await anext(live)).data == Placed(2)
    async with Journal.open(tmp_path / "shop.db") as journal:
        for bookmark in bookmarks:
            assert (await numbers_after(journal, bookmark, skip_removed=True))[-1] == 2


async def test_a_bookmark_outlives_an_erasure(tmp_path):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        reply = await journal.event_stream("customer-1", Registered).persist(Registered("ann", "4711"))
        bookmark = await journal.bookmark(reply.records[0])
        await journal.forget("ann")
        await place(journal, 1)
        assert await numbers_after(journal, bookmark) == [1]


async def delete_readings(journal, times):
    for _ in range(times):
        await journal.event_stream("readings", Measured).persist([Measured(20)] * 256)
        await journal.delete_events(stream_id="readings")


@pytest.mark.slow
@pytest.mark.parametrize("is_event_kept", [True, False])
async def test_its_event_decides_when_a_restored_journal_has_forgotten_a_removal(tmp_path, monkeypatch, is_event_kept):
    monkeypatch.setattr("calliope.retention.stamps.NOTES_KEPT", 1)
    async with Journal.open(tmp_path / "first.db") as journal:
        await place(journal, 1)
    await back_up(str(tmp_path / "first.db"), tmp_path / "monday")
    await restore(tmp_path / "monday", str(tmp_path / "shop.db"))
    async with Journal.open(tmp_path / "shop.db") as journal:
        await place(journal, 2)
        await delete_readings(journal, 1)
        bookmark = await journal.bookmark(await journal.newest_records(types=Placed).run_first())
        if not is_event_kept:
            await journal.delete_stream("order-2")
        await delete_readings(journal, 4)
        await place(journal, 3)
        assert (await bookmark_at(journal.reader, Bookmark.parse(bookmark).removal.number)).is_bare
        if is_event_kept:
            assert await numbers_after(journal, bookmark) == [3]
            assert await why_stale(journal, Bookmark.parse(bookmark)) == ""
        else:  # the limit that the manual states: nothing is left to compare, and a restore is known
            with pytest.raises(StaleBookmarkError):
                await numbers_after(journal, bookmark)


async def test_a_running_query_continues_if_a_store_reports_more_than_it_has_lost(journal):
    await place(journal, 1, 2, 3)
    async with aclosing(journal.live_records("0", types=Placed).open()) as inlet:
        assert [record.data.number for record in await inlet.pull(1)] == [1]
        journal.store.tail.setbacks.add(0)
        assert [record.data.number for record in await inlet.pull(9)] == [2, 3]


@pytest.mark.slow
async def test_a_query_whose_file_is_restored_fails_and_its_next_start_says_why(tmp_path):
    path = tmp_path / "shop.db"
    async with Journal.open(path) as journal:
        await place(journal, 1)
    shutil.copy(path, tmp_path / "backup")

    async def replace_file():
        await until(lambda: journal.store.tail.awaited)
        (tmp_path / "away").mkdir()
        for file in tmp_path.glob("shop.db*"):
            file.rename(tmp_path / "away" / file.name)
        shutil.copy(tmp_path / "backup", path)

    async with Journal.open(path) as journal, anyio.create_task_group() as tasks:
        bookmark = await place(journal, 2)
        tasks.start_soon(replace_file)
        with anyio.fail_after(60), pytest.raises(StorageError, match="replaced"):
            await journal.live_records(bookmark).run_drain()
    async with Journal.open(path) as journal:
        await place(journal, 11, 12)
        with pytest.raises(StaleBookmarkError):
            await numbers_after(journal, bookmark)


def test_a_synchronous_journal_takes_bookmarks():
    with SyncJournal.open("memory://") as journal:
        first, second = journal.event_stream("orders", Placed).persist([Placed(1), Placed(2)]).records
        bookmark = journal.bookmark(first)
        assert list(journal.records(bookmark)) == [second]
        batches = journal.iterate(lambda opened: opened.live_records(bookmark).batch_within(500, 0.01))
        assert next(batches) == [second]
        batches.close()
        journal.close()
        with journal, pytest.raises(StaleBookmarkError):  # now it is another journal
            next(journal.live_records(bookmark))
