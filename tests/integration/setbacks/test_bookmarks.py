"""Queries that began after a text, and still run while the server of their journal goes back."""

from contextlib import aclosing

import anyio
import pytest

from calliope import StaleBookmarkError
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


async def items(inlet, count):
    with anyio.fail_after(120):
        return [(await inlet.pull(1))[0].data.item for _ in range(count)]


@pytest.mark.parametrize("new", [[], ["jam", "rice"]], ids=["shorter", "longer"])
async def test_a_query_fails_only_if_it_has_yielded_a_lost_event(servers, new):
    async with servers.open() as journal:
        await buy(journal, "tea")
        await servers.back_up()
        await buy(journal, "lost", "gone")
        async with servers.open_copy() as copy:
            await buy(copy, *new)
        async with (
            aclosing(journal.live_records("0").open()) as live,
            aclosing(journal.records("0").open()) as stored,
            aclosing(journal.live_records("0").open()) as slow,
            aclosing(journal.live_records(0).open()) as trusting,
        ):
            assert await items(slow, 1) == ["tea"]  # it has read the lost events ahead
            assert await items(live, 2) == await items(stored, 2) == ["tea", "lost"]
            await items(trusting, 3)
            await servers.go_back()
            await buy(journal, "salt")
            for inlet in live, stored:
                with pytest.raises(StaleBookmarkError):
                    await items(inlet, 1)
            for inlet in slow, trusting:
                assert await items(inlet, len(new) + 1) == [*new, "salt"]


@pytest.mark.parametrize("selection", [{}, {"types": Bought}], ids=["all", "by type"])
async def test_a_waiting_query_fails_without_a_new_event(servers, selection):
    async def go_back():
        await until(lambda: journal.store.tail.awaited)
        await servers.go_back()

    async with servers.open() as journal, anyio.create_task_group() as tasks:
        await servers.back_up()
        reply = await journal.event_stream("order-lost", Bought).persist(Bought("lost"))
        bookmark = await journal.bookmark(reply.records[0])
        tasks.start_soon(go_back)
        with anyio.fail_after(120), pytest.raises(StaleBookmarkError):
            await journal.live_records(bookmark, **selection).run_drain()


async def test_a_query_fails_if_deleted_events_are_back_before_its_last_record(servers):
    async with servers.open() as journal:
        await buy(journal, "tea", "jam")
        await servers.back_up()
        await journal.delete_stream("order-tea")
        async with aclosing(journal.live_records("0", types=Bought).open()) as live:
            assert await items(live, 1) == ["jam"]
            await servers.go_back()
            with pytest.raises(StaleBookmarkError, match="removal"):
                await items(live, 1)


async def test_the_bookmark_of_a_lost_record_is_refused_although_it_was_made_afterwards(servers):
    async with servers.open() as journal:
        await buy(journal, "tea")
        await servers.back_up()
        reply = await journal.event_stream("order-lost", Bought).persist(Bought("lost"))
        await servers.go_back()
        await buy(journal, "jam", "rice")
        await journal.delete_stream("order-rice")  # a valid removal, which the bookmark names
        with pytest.raises(StaleBookmarkError):
            await journal.records(await journal.bookmark(reply.records[0]), types=Bought).run_drain()
