"""On NATS, rows of different streams go in one atomic batch. If that fails, each still arrives once and in order."""

import asyncio

import pytest

from calliope import Journal, UntypedEvent
from calliope.domain import OutboxError
from calliope.errors import StorageError
from calliope.stores.nats.publishing import Publisher
from replication import Node
from tests.helpers import nats
from tests.helpers.outboxes import Placed, Shop, in_journal, numbers

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ROWS = 12


@pytest.fixture(scope="module")
def server():
    with nats.server() as url:
        yield url


@pytest.fixture
async def journal(server):
    async with Journal.open(nats.url_of_journal(server, nats.new_journal())) as journal:
        yield journal


@pytest.fixture
def shop(folder_in_memory):
    shop = Shop(folder_in_memory / "shop.db", strict_order=True)
    for number in range(ROWS):
        shop.add(f"order-{number}", number)
    return shop


@pytest.mark.parametrize("trouble", ["none", "lost answer", "refusal", "other writer"])
async def test_rows_of_different_streams_arrive_once_and_in_order(shop, journal, monkeypatch, trouble):
    async def troubled(publisher, messages, pauses, **options):
        sizes.append(len(messages))
        if trouble == "refusal":
            raise StorageError("too many batches are under way")
        if trouble == "lost answer":
            await publish(publisher, messages, pauses, **options)
        if trouble == "other writer" and len(sizes) == 1:  # this runs in the store's thread
            persisting = journal.event_stream("order-7", Placed).persist(Placed(-1))
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(persisting, loop))
        return await publish(publisher, messages, pauses, **options)

    sizes, publish, loop = [], Publisher.publish_together, asyncio.get_running_loop()
    monkeypatch.setattr(Publisher, "publish_together", troubled)
    await shop.relay(journal).catch_up()

    before = [-1] if trouble == "other writer" else []
    assert (await in_journal(journal), sizes[0], shop.rows) == ([*before, *range(ROWS)], ROWS, 0)
    assert len(sizes) == 1 or trouble != "none"
    reply = await journal.event_stream("order-7", Placed).persist(Placed(70))
    assert (await numbers(journal, "order-7"), reply.sequence_number) == ([*before, 7, 70], len(before) + 2)


async def test_a_row_of_several_messages_keeps_its_place(shop, journal):
    shop.add("large", [Placed(each) for each in range(ROWS, 5000)])
    shop.add("last", 5000)
    await shop.relay(journal).catch_up()
    assert await in_journal(journal) == list(range(5001))


async def test_only_the_row_of_a_replicated_stream_is_parked(shop, server):
    async with Node.open(nats.url_of_journal(server, nats.new_journal()), replica_id="berlin") as node:
        await node.journal.replicated_event_stream("order-7", Placed, replica_id="berlin", follows="observed").persist(
            Placed(-1)
        )
        with pytest.raises(OutboxError, match="'order-7' waits: the stream is replicated"):
            await shop.relay(node.journal).catch_up()
        assert await in_journal(node.journal) == [-1, *range(7)]


async def test_a_row_whose_id_belongs_to_another_class_is_parked(shop, journal):
    await journal.event_stream("paid", UntypedEvent).persist(UntypedEvent("Reserved", {}), event_id="17")
    shop.add("paid", ROWS, event_id="17")
    with pytest.raises(OutboxError, match="'17' was used for Reserved"):
        await shop.relay(journal).catch_up()
    assert (await in_journal(journal), shop.rows) == (list(range(ROWS)), 1)
