"""A reader starts with a bookmark from before a restore."""

import anyio
import pytest

from calliope import Journal, StaleBookmarkError
from calliope.copying import back_up, restore
from tests.integration.backups.restores import restore_unnoted
from tests.integration.backups.shop import Bought, buy

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])]


async def last_bookmark(journal):
    return await journal.bookmark(await journal.newest_records(types=Bought).run_first())


async def check_refused(journal, bookmark):
    for query in journal.records, journal.live_records:
        with pytest.raises(StaleBookmarkError, match="from before a restore"):
            await query(bookmark, types=Bought).run_first()


@pytest.mark.parametrize("restoring", [restore, restore_unnoted])
async def test_only_the_bookmark_of_a_lost_event_is_refused(new_url, tmp_path, store, restoring):
    first, second = new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await buy(journal, "tea")
        kept = await last_bookmark(journal)
        await back_up(first, tmp_path / "monday")
        await buy(journal, "lost", "gone")
        lost = await last_bookmark(journal)
    await restoring(tmp_path / "monday", second)
    async with Journal.open(second) as journal:
        await check_refused(journal, lost)  # beyond the end
        await buy(journal, "jam", "rice", "salt")
        await check_refused(journal, lost)  # another event has its position
        assert [each.data.item async for each in journal.records(kept, types=Bought)] == ["jam", "rice", "salt"]
        await journal.delete_stream("order-rice")
        await check_refused(journal, lost)  # and that event was deleted


async def test_a_bookmark_is_refused_if_deleted_events_are_back_before_it(new_url, tmp_path, store):
    first, second = new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await buy(journal, "tea", "jam")
        await back_up(first, tmp_path / "monday")
        await journal.delete_stream("order-tea")
        bookmark = await last_bookmark(journal)
    await restore(tmp_path / "monday", second)
    async with Journal.open(second) as journal:
        await buy(journal, "rice", "salt", "oil")
        await check_refused(journal, bookmark)


async def test_a_deletion_does_not_hide_the_loss_of_a_larger_commit(new_url, tmp_path, store):
    """On NATS, no event ever gets the position of the bookmark again."""
    first, second = new_url(store), new_url(store)
    async with Journal.open(first) as journal:
        await buy(journal, "tea")
        await back_up(first, tmp_path / "monday")
        await journal.event_stream("cart", Bought).persist([Bought("lost"), Bought("gone")])
        bookmark = await last_bookmark(journal)
    await restore_unnoted(tmp_path / "monday", second)
    async with Journal.open(second) as journal:
        await buy(journal, "jam", "rice")
        await journal.delete_stream("order-tea")
        await check_refused(journal, bookmark)


async def test_removals_of_another_process_cause_no_alarm(new_url, store):
    async def delete():
        for number in range(15):
            await other.event_stream("cart", Bought).persist([Bought("tea")] * 3)
            await buy(other, str(number))
            await (other.delete_stream("cart") if number % 2 else other.delete_events(prefix="cart"))
        await buy(other, "last")

    url, bookmarks, item = new_url(store), ["0"], ""
    async with Journal.open(url) as journal, Journal.open(url) as other, anyio.create_task_group() as tasks:
        tasks.start_soon(delete)
        with anyio.fail_after(120):
            while item != "last":
                record = await journal.live_records(bookmarks[-1], types=Bought, skip_removed=True).run_first()
                bookmarks.append(await journal.bookmark(record))
                item = record.data.item
        for bookmark in bookmarks:
            await journal.records(bookmark, types=Bought, skip_removed=True).run_drain()
