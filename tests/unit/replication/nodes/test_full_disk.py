"""A store that cannot write is not an error of a peer. The peer stays connected, and sends lost entries again."""

import anyio
import pytest

from calliope import StorageError, StorageFullError
from crdts import GCounter
from replication.engine import persist_lane
from tests.unit.replication.http_api.http_nodes import MemoryNetwork, node_of

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_a_replica_whose_disk_is_full_for_a_moment_blames_no_peer_and_catches_up(monkeypatch, caplog):
    monkeypatch.setattr(persist_lane, "RETRY_SECONDS", 0.01)
    async with MemoryNetwork() as network, node_of(network, "a") as a, node_of(network, "b", ("a",)) as b:
        await a.replicator.update("n", GCounter, GCounter.increment, replicas=2)
        store, receive = b.journal.store, b.journal.store.receive
        more_came = anyio.Event()

        async def fail_once(entries, *, snapshot=None):
            store.receive = receive
            await more_came.wait()
            raise StorageFullError("there is no room left")

        store.receive = fail_once
        for _ in range(5):
            await a.replicator.update("n", GCounter, GCounter.increment)
            await anyio.wait_all_tasks_blocked()
        more_came.set()
        await b.replicator.wait_until("n", lambda counter: counter.value == 6, timeout=20)
        assert b.refusals == 0
        assert b.peers == {"a"}
    assert "Receive was not stored: there is no room left" in caplog.text


async def test_a_fact_that_cannot_be_stored_is_logged_once(caplog):
    async with MemoryNetwork() as network, node_of(network, "a") as a:
        async with node_of(network, "b", ("a",)):
            await a.replicator.update("n", GCounter, GCounter.increment, replicas=2)

        async def fail(name, fact):
            raise StorageFullError("there is no room left")

        a.journal.store.remember = fail
        for _ in range(3):
            with pytest.raises(StorageError):
                await a.remove("b")
        async with node_of(network, "c", ("a",)) as c:
            await c.replicator.update("n", GCounter, GCounter.increment, replicas=2)
        del a.journal.store.remember
    assert caplog.messages.count("the fact 'members' was not stored: there is no room left") == 1
