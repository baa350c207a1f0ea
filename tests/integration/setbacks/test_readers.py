"""Feeds and derived streams that stay open while the server of their journal goes back."""

from contextlib import aclosing

import anyio
import pytest

from calliope import Query
from calliope.domain import DerivedStream
from calliope.web import feed
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy
from tests.integration.setbacks.programs import next_message
from tests.integration.web.feed_requests import request

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("new", [[], ["jam", "rice"]], ids=["shorter", "longer"])
async def test_an_open_feed_fails_only_if_its_client_has_seen_a_lost_event(servers, new, caplog):
    async with servers.open() as journal:
        await buy(journal, "tea")
        await servers.back_up()
        await buy(journal, "lost")
        async with servers.open_copy() as copy:
            await buy(copy, *new)
        kept = journal.event_stream("order-tea", Bought)
        async with (
            aclosing(feed(request(), journal.live_records).body_iterator) as of_journal,
            aclosing(feed(request(), DerivedStream(journal, "all").live_query).body_iterator) as of_derived,
            aclosing(feed(request(), kept.live_records).body_iterator) as of_kept,
        ):
            for body in (of_journal, of_derived, of_kept):
                assert "tea" in await next_message(body)
            for body in (of_journal, of_derived):
                assert "lost" in await next_message(body)
            await servers.go_back()
            for body in (of_journal, of_derived):
                message = await next_message(body)
                assert message.startswith("event: failure")
                assert "the journal was restored" in message
            await kept.persist(Bought("more"))
            assert "more" in await next_message(of_kept)
    assert "or from a feed without records_of" in caplog.text


async def test_a_derived_stream_gives_new_events_their_true_numbers(servers):
    async with servers.open() as journal:
        await buy(journal, "tea", "milk", "oil")
        await servers.back_up()
        await buy(journal, "lost", "gone")
        async with servers.open_copy() as copy:
            await buy(copy, "jam", "rice", "salt")
            await DerivedStream(copy, "all", types=Bought, interval=2).query(until=4).run_drain()  # sets marks
        derived = DerivedStream(journal, "all", types=Bought, interval=2)
        async with aclosing(aiter(derived.live_query().map(lambda at: (at.sequence_number, at.data.item)))) as live:
            with anyio.fail_after(120):
                assert [await anext(live) for _ in range(5)][-1] == (5, "gone")
                await servers.go_back()
                assert [await anext(live) for _ in range(3)] == [(4, "jam"), (5, "rice"), (6, "salt")]
        assert await derived.query(after=6).run_collect() == []


@pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])
async def test_a_read_does_not_continue_after_a_lost_position(servers):
    async with servers.open() as journal:
        await buy(journal, "tea")
        kept = await journal.read(Query(types=Bought))
        await servers.back_up()
        await buy(journal, "lost")
        lost = await journal.read(Query(types=Bought))
        await servers.go_back()
        await buy(journal, "jam")
        assert (await journal.read(Query(types=Bought), after=kept.position)).events == [Bought("jam")]
        with pytest.raises(ValueError, match="from before a restore"):
            await journal.read(Query(types=Bought), after=lost.position)


@pytest.mark.parametrize("servers", [nats], indirect=True, ids=["nats"])
async def test_a_read_that_outlasts_a_setback_does_not_jump_to_a_lost_message(servers, monkeypatch):
    async with servers.open() as journal, anyio.create_task_group() as tasks:
        store, reads = journal.store, []

        async def read_slowly(sequence):
            reads.append(sequence)
            await until(lambda: store._arrivals.setbacks)

        await servers.back_up()
        await buy(journal, "lost")
        tasks.start_soon(journal.live_records().run_drain)
        await until(lambda: store.tail.awaited)
        monkeypatch.setattr(store._arrivals, "_read", read_slowly)
        async with anyio.create_task_group() as reading:
            reading.start_soon(store._run, lambda: store._arrivals._read_through(9))
            await until(lambda: reads)
            await servers.go_back()
        assert (store.tail.position, store.tail.setbacks) == (0, [0])
        tasks.cancel_scope.cancel()


async def test_a_page_of_an_open_journal_notices_that_a_deletion_was_lost(servers):
    async with servers.open() as journal:
        await buy(journal, "tea", "jam", "rice")
        await servers.back_up()
        await journal.delete_stream("order-tea")
        position = (await journal.read(Query(types=Bought), limit=1)).position
        await servers.go_back()
        await until(lambda: journal.store.tail.setbacks)
        with pytest.raises(ValueError, match="from before a restore"):
            await journal.read(Query(types=Bought), after=position)
        with pytest.raises(ValueError, match="from before a restore"):
            await journal.records(position, types=Bought).run_collect()
