"""What happens between a lost connection and the first write on the next one."""

import asyncio
from contextlib import suppress

import pytest

from calliope import Journal, StorageError
from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.connection import NatsConnection
from calliope.stores.nats.client.errors import NoAnswerError
from tests.helpers.nats import new_journal, url_of_journal
from tests.integration.backups.shop import Bought

pytestmark = pytest.mark.anyio


async def test_nothing_is_written_until_a_comparison_succeeds(running, monkeypatch):
    async def fail(known):
        raise NoAnswerError("no leader", was_sent=True)

    async with Journal.open(url_of_journal(running.url, new_journal(), timeout=3)) as journal:
        store, stream = journal.store, journal.event_stream("order", Bought)
        await stream.persist(Bought("tea"))
        with monkeypatch.context() as patch:
            patch.setattr(store._arrivals._history, "compare", fail)
            await store._run(lambda: store._connection._leave(store._connection._client))
            with pytest.raises(StorageError, match=r"nothing was written.*no leader"):
                await stream.persist(Bought("unchecked"))
        await stream.persist(Bought("jam"))
        assert await stream.query().run_collect() == [Bought("tea"), Bought("jam")]


async def test_a_message_whose_acknowledgement_is_lost_is_not_called_unwritten(running, monkeypatch):
    async def fail(*_):
        raise StorageError("no server")

    async with Journal.open(url_of_journal(running.url, new_journal(), timeout=3)) as journal:
        store, stream = journal.store, journal.event_stream("order", Bought)
        await stream.persist(Bought("tea"))

        def lose(done, answer):
            monkeypatch.setattr(store._connection, "_connected", fail)
            done(None)

        monkeypatch.setattr(store._writer.publisher, "_acknowledged", lose)
        with pytest.raises(StorageError, match="unknown whether the request was written"):
            await stream.persist(Bought("stored"))


async def test_a_connection_that_breaks_with_unsent_data_leaves_no_task(url, monkeypatch):
    before, connection = asyncio.all_tasks(), NatsConnection(NatsAddress.parse(url))
    await connection.open()
    client, tasks = connection._client, asyncio.all_tasks() - before

    async def fail():
        await connection.tell("more")
        raise BrokenPipeError

    monkeypatch.setattr(client._transport, "drain", fail)
    await connection.tell("news")
    async with asyncio.timeout(30):
        for task in asyncio.as_completed(tasks):
            with suppress(asyncio.CancelledError):
                await task
    await connection.close()
    assert all(task.done() for task in tasks)


async def test_a_wait_for_a_lost_message_ends_at_the_setback(url):
    async with Journal.open(url) as journal:
        arrivals = journal.store._arrivals

        async def lose():
            asyncio.get_running_loop().call_soon(arrivals._go_back, 0, 0)
            async with asyncio.timeout(10):
                await arrivals.published(5)

        await journal.store._run(lose)
        assert journal.store.tail.setbacks == [0]
