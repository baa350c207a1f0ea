"""A key is deleted and forgotten although the names of its writers do not fit in one operation."""

from functools import cache

import pytest

from calliope.limits import PAYLOAD_BYTES_MAX
from crdts import GCounter, ORMap, PNCounter
from replication import Node, Settings
from replication.keys.states.record import decode_record
from replication.transports.memory import MemoryNetwork
from tests.helpers.many_writers import LONG_NAMES, fill, written_by
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PATIENCE_SECONDS = 120


@cache
def stock() -> PNCounter:
    return written_by(LONG_NAMES, PNCounter, lambda counter: (counter.increment(2**62), counter.decrement(2**61)))


def test_a_counter_without_a_node_returns_one_operation_for_its_whole_clear():
    one, other = stock().copy("one"), stock().copy("other")
    other.apply(operation := one.clear())
    assert other.value == 0
    assert len(operation.payload) > PAYLOAD_BYTES_MAX


async def by_value(keys) -> None:
    value = await keys.get("stock", PNCounter)
    value.increment(5)
    value.clear()
    await keys.update("stock", value)


async def by_expiry(keys) -> None:
    await keys.expire("stock", 0)
    await keys.update("stock", PNCounter, lambda counter: counter.increment(0))


DELETIONS = {
    "delete": lambda keys: keys.delete("stock"),
    "function": lambda keys: keys.update("stock", PNCounter, lambda counter: counter.clear()),
    "value": by_value,
    "expiry": by_expiry,
}


@pytest.mark.parametrize("name", DELETIONS)
async def test_a_counter_is_cleared_in_each_way(name, tmp_path):
    await fill(tmp_path / "a.db", {"stock": stock()})
    async with Node.open(tmp_path / "a.db", replica_id="a") as node:
        await node.replicator.update("stock", PNCounter, PNCounter.increment)
        await DELETIONS[name](node.replicator)
        assert (await node.replicator.get("stock", PNCounter)).value == 0


async def test_the_deletion_is_one_log_entry(tmp_path):
    await fill(tmp_path / "a.db", {"stock": stock()})
    async with Node.open(tmp_path / "a.db", replica_id="a") as node:
        before = node.journal.store.vector
        token = await node.replicator.delete("stock")
        assert token.number == before[token.log_id] + 1


async def test_a_counter_in_a_map_is_removed(tmp_path):
    hits = written_by(LONG_NAMES, ORMap, lambda pages: pages.update("home", GCounter, GCounter.increment))
    await fill(tmp_path / "a.db", {"hits": hits})
    async with Node.open(tmp_path / "a.db", replica_id="a") as node:
        await node.replicator.update("hits", ORMap, lambda pages: pages.update("home", GCounter, GCounter.clear))
        assert not any((await node.replicator.get("hits", ORMap)).value.values())


async def is_forgotten(*nodes: Node) -> bool:
    """Return whether no node stores a writer of the key. The row of the deletion stays; see `short_contexts.py`."""
    for node in nodes:
        await node.replicator.checkpoint()
    records = [decode_record("stock", (await node.journal.store.load_state("stock")).body) for node in nodes]
    return not any(record.entries or record.types for record in records)


@pytest.mark.soak
@pytest.mark.parametrize("deleter_leaves", [False, True])
async def test_sealed_writers_are_forgotten_on_each_replica(deleter_leaves, tmp_path, monkeypatch):
    monkeypatch.setattr("replication.keys.writes.tidying.ROUND_SECONDS", 3_600 if deleter_leaves else 0.05)

    def opened(name, *peers):
        options = {"transport": network.transport(name, address=name), "peers": peers}
        return Node.open(tmp_path / name, replica_id=name, settings=Settings(gossip_interval_seconds=0.1), **options)

    for name in "ab":
        await fill(tmp_path / name, {"stock": stock()}, are_sealed=True)
    async with MemoryNetwork() as network, opened("b") as b, opened("a", "b") as a:
        await a.replicator.delete("stock", replicas=2, timeout=PATIENCE_SECONDS)
        if deleter_leaves:
            await a.leave(PATIENCE_SECONDS)
        else:
            await until(lambda: is_forgotten(a, b), pause=0.2)
    monkeypatch.setattr("replication.keys.writes.tidying.ROUND_SECONDS", 0.05)
    async with MemoryNetwork() as network, opened("b") as b:
        await until(lambda: is_forgotten(b), pause=0.2)
        await b.replicator.update("stock", PNCounter, PNCounter.increment)
        assert (await b.replicator.get("stock", PNCounter)).value == 1
