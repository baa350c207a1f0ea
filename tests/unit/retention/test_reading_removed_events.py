"""Readers of a journal that has lost old events."""

import anyio
import pytest

from calliope import ArchiveError, Journal, UntypedEvent
from calliope.copying import CopyError, CopyRefusedError, copy_journal
from calliope.errors import EventsRemovedError
from calliope.testing.removal_contract import removing
from tests.helpers.waiting import until
from tests.unit.retention.journals import Site, numbers, read, write

pytestmark = pytest.mark.anyio


async def test_removed_events_are_skipped_only_on_request() -> None:
    async with Journal.open("memory://") as journal:
        await journal.event_stream("a", UntypedEvent).persist([UntypedEvent("Counted", n) for n in range(3)])
        await removing(journal.store).remove_events("a", through=2)
        for source in (journal.records, journal.live_records):
            with pytest.raises(EventsRemovedError):
                await source(event_type=UntypedEvent).run_first()
            assert (await source(event_type=UntypedEvent, skip_removed=True).run_first()).position == 3


async def test_only_readers_that_select_removed_events_get_an_error(bare):
    orders = await write(bare, ["order"] * 2, "Ordered", tags="paid")
    clicks = await write(bare, ["click"] * 3, "Clicked", tags="web")
    await bare.delete_events(prefix="click")
    for selected in ({"types": "Ordered"}, {"tags": "paid"}, {"prefix": "o"}):
        assert await read(bare, **selected) == orders
    for selected in ({}, {"types": "Clicked"}, {"tags": "web"}, {"prefix": "c"}):
        with pytest.raises(EventsRemovedError, match="1 to 2 of stream 'click'"):
            await read(bare, clicks[0].position, **selected)
        assert await read(bare, clicks[1].position, **selected) == clicks[2:]


async def test_a_live_query_goes_from_the_archive_to_the_journal(whole):
    written = await write(whole, "aaa")
    await whole.archive(prefix="a")
    assert await whole.event_stream("a", UntypedEvent).live_records().take(3).run_collect() == written
    assert await whole.live_records(event_type=UntypedEvent).take(3).run_collect() == written


async def test_a_live_reader_gets_no_deleted_events_from_memory(bare):
    await write(bare, "a" * 300 + "bc")
    await bare.delete_stream("b")
    records = bare.live_records(event_type=UntypedEvent).open()
    assert [(await records.pull(1))[0].stream_id for _ in range(301)][-1] == "c"
    await records.aclose()


async def test_large_events_are_read_from_the_archive_in_small_pages(whole, monkeypatch):
    monkeypatch.setattr("calliope.retention.archive.PAGE_BYTES", 2)
    written = await write(whole, "abc" * 5)
    await whole.archive(older_than=written[0].timestamp.replace(year=2100))
    assert await read(whole) == written


async def test_the_archived_events_of_an_earlier_stream_do_not_count_for_a_new_one(whole):
    await write(whole, "aaa")
    await whole.archive(prefix="a", whole_streams=True)
    await write(whole, "aaa")
    await whole.delete_events(prefix="a")
    with pytest.raises(EventsRemovedError):
        await whole.event_stream("a", UntypedEvent).query().run_collect()


async def test_events_in_another_archive_are_reported_as_missing(whole):
    await write(whole, "aaa")
    await whole.archive("memory://", prefix="a")
    await write(whole, "aa")
    await whole.archive(prefix="a")
    with pytest.raises(EventsRemovedError, match="1 to 2"):
        await read(whole)
    assert await numbers(whole, "a") == [3, 4, 5]


async def test_a_backup_of_the_archive_serves_until_it_lacks_events(site, whole):
    written, backup = await write(whole, "aaa"), Site()
    await whole.archive(prefix="a")
    async with Journal(site.archive.open) as archive, backup.bare() as target:
        await copy_journal(archive, target)
    async with Journal(site.store.open, open_archive=backup.store.open) as restored:
        assert await read(restored) == written
        await write(whole, "a")
        await whole.archive(prefix="a")
        with pytest.raises(ArchiveError, match="old backup"):
            await read(restored)


async def test_a_copy_keeps_the_numbers_and_knows_what_it_lacks(bare):
    await write(bare, "aaab")
    await write(bare, "c", "Other")
    await bare.delete_events(prefix="a")
    await bare.delete_stream("b")
    async with Site().bare() as copy:
        assert (await copy_journal(bare, copy)).added == 2
        await write(bare, "a")
        assert (await copy_journal(bare, copy)).added == 1
        assert await numbers(copy, "a") == [3, 4]
        assert len(await read(copy, types="Other")) == 1
        for prefix in ("", "a"):
            with pytest.raises(EventsRemovedError):
                await read(copy, prefix=prefix)
        await bare.delete_events(prefix="a")
        with pytest.raises(CopyRefusedError, match="since this copy began"):
            await copy_journal(bare, copy)


async def test_a_copy_with_the_archive_has_all_events(whole):
    written = await write(whole, "ab", event_id="first") + await write(whole, "abab")
    await whole.archive(prefix="a")
    await whole.archive(prefix="b", whole_streams=True)
    async with Site().bare() as copy, Site().bare() as second:
        await copy_journal(whole, copy)
        assert [record.id for record in await read(copy)] == [record.id for record in written]
        await write(whole, "b")
        with pytest.raises(CopyError, match="its id was used again"):
            await copy_journal(whole, second)


@pytest.mark.parametrize("elsewhere", [False, True])
async def test_a_live_query_of_a_deleted_stream_continues_with_the_new_one(site, bare, elsewhere):
    await write(bare, "aab")
    records = bare.event_stream("a", UntypedEvent).live_records().open()
    await records.pull(10)
    await (site.store if elsewhere else bare).delete_stream("a")
    again = await write(bare, "aaa")
    assert await records.pull(10) == again
    await records.aclose()


@pytest.mark.parametrize("elsewhere", [False, True])
async def test_a_live_query_that_has_yielded_nothing_continues_with_the_new_stream(site, bare, elsewhere):
    await write(bare, "aab")
    records, found = bare.event_stream("a", UntypedEvent).live_records(2).open(), []

    async def pull():
        found.extend(await records.pull(10))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(pull)
        await until(lambda: site.store.tail.awaited)
        await (site.store if elsewhere else bare).delete_stream("a")
        written = await write(bare, "aaaa")
    assert found[0] == written[0]
    await records.aclose()


@pytest.mark.parametrize("again", ["a", "aa", "aaa"], ids=["shorter", "as long", "longer"])
async def test_a_live_query_that_is_behind_notices_a_stream_that_another_process_replaced(site, bare, again):
    await write(bare, "aab")
    records = bare.event_stream("a", UntypedEvent).live_records().open()
    await records.pull(10)
    await site.store.delete_stream("a")
    written = await write(bare, again)
    site.store.tail.reset(site.store.tail.position)
    with anyio.fail_after(60):
        assert await records.pull(10) == written
    await records.aclose()
