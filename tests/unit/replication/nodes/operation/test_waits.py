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


@in_virtual_time
async def test_a_crowd_shares_its_reads_of_the_log(cluster, monkeypatch):
    async def read_slowly(**options):
        reads.append(options)
        await anyio.sleep(0.001)
        return await read_log(**options)

    _, b = await cluster.form("ab")
    reads, read_log = [], b.journal.store.read_log
    monkeypatch.setattr(b.journal.store, "read_log", read_slowly)
    async with anyio.create_task_group() as tasks:
        for _ in range(50):
            tasks.start_soon(b.wait_until_held, "all")
    assert len(reads) == 2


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
