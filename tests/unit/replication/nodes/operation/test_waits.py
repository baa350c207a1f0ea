"""`wait_until_held` reads the end of the log within a bound, and counts the holders of each log."""

import anyio
import msgspec
import pytest

from calliope.stores.versioned import Item, Versioned, log_entry
from crdts.causality.version_vector import LARGE
from replication import QuorumTimeoutError
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time


@in_virtual_time
async def test_a_wait_ends_if_the_journal_does_not_answer(cluster, monkeypatch):
    _, b = await cluster.form("ab")
    await b.wait_until_held("all", timeout=0)
    with monkeypatch.context() as patch:
        patch.setattr(b.journal.store, "read_log", lambda **_: anyio.sleep(100))
        with pytest.raises(QuorumTimeoutError, match="cannot read its journal"):
            await b.wait_until_held("all")


def entry_of_start(start: int):
    """Return an entry in the log of an earlier start of replica a. A thousand of them need several messages."""
    log_id, item = f"a~{start:08x}", Item("Noted", 1, msgspec.msgpack.encode(bytes(2_000)))
    return log_entry(log_id, 1, "events", [Versioned(f"day-{start}", log_id, 1, {}, 1, None, (), {}, (item,))], 0)


@pytest.mark.slow
@in_virtual_time
async def test_a_peer_that_joins_during_the_wait_holds_every_log_when_it_ends(cluster):
    async def wait() -> None:
        await a.wait_until_held(2, timeout=600)
        assert a.journal.store.vector.beyond(cluster.stores["b"].vector) == {}

    a = await cluster.start("a")
    await a.journal.store.receive([entry_of_start(start) for start in range(LARGE)])
    await add(a, "newest")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await anyio.sleep(1)
        await cluster.start("b", "a")
