"""A hundred thousand keys: limited memory, fast restarts, complete new replicas, and little traffic when idle."""

from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.stores.replica_store import ReplicaStore
from crdts import ORSet
from replication import Node
from replication.core.settings import Settings
from replication.keys.operations_behind import OPERATIONS_BEHIND_BYTES_MAX
from replication.keys.states.cache import CACHED_KEYS_MAX
from replication.transports.memory import MemoryNetwork

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

KEYS = 100_000
TASKS = 256
SLACK_BYTES = 4 * 1024 * 1024
"""Room for one page of the log, plus the data that one turn takes in."""

QUICK = Settings(gossip_interval_seconds=0.05)
IDLE_ROUNDS = 40
LONG = 600.0
"""A timeout in seconds that only ends a test that hangs. The snapshot alone takes about 20 seconds of CPU time."""


def node_on(network: MemoryNetwork, path: Path, replica_id: str, *peers: str) -> Node:
    transport = network.transport(replica_id, address=replica_id)
    return Node(Journal.open(path), transport, replica_id=replica_id, peers=peers, settings=QUICK)


def store_of(node: Node) -> ReplicaStore:
    store = node.journal.store
    assert isinstance(store, ReplicaStore)
    return store


async def write_keys(node: Node, numbers: range) -> int:
    """Write numbered keys; return the highest number of bytes of operations that waited for a checkpoint."""
    most = 0

    async def write(first: int) -> None:
        nonlocal most
        for number in numbers[first::TASKS]:
            await node.replicator.update(f"key-{number:06}", ORSet, partial(ORSet.add, element=number))
            most = max(most, node.replicator._keys.behind.byte_count)

    async with anyio.create_task_group() as tasks:
        for first in range(TASKS):
            tasks.start_soon(write, first)
    return most


async def check_keys(node: Node, count: int) -> None:
    listed = await node.replicator.keys().run_fold(0, lambda total, _: total + 1)
    assert listed == count
    for number in range(0, count, 97):
        assert (await node.replicator.get(f"key-{number:06}", ORSet)).value == {number}
    assert node.replicator.cached_keys <= CACHED_KEYS_MAX


async def idle_bytes(*nodes: Node) -> int:
    """Return the number of bytes that nodes send in some rounds of gossip when there is no news."""
    quiet = 0
    while quiet < IDLE_ROUNDS:  # wait out one-time messages, such as reports that peers hold everything
        before = sum(node.sent_bytes for node in nodes)
        await anyio.sleep(QUICK.gossip_interval_seconds)
        quiet = quiet + 1 if sum(node.sent_bytes for node in nodes) - before < 200 * len(nodes) else 0
    before = sum(node.sent_bytes for node in nodes)
    for _ in range(IDLE_ROUNDS):  # not one long sleep: a busy machine would fit fewer rounds into it
        await anyio.sleep(QUICK.gossip_interval_seconds)
    return sum(node.sent_bytes for node in nodes) - before


@pytest.mark.soak(seconds=70)
@pytest.mark.release_check
async def test_a_hundred_thousand_keys(tmp_path: Path) -> None:
    async with MemoryNetwork() as network:
        async with node_on(network, tmp_path / "a.db", "a") as a:
            assert await write_keys(a, range(KEYS // 3)) <= 2 * OPERATIONS_BEHIND_BYTES_MAX + SLACK_BYTES
            first_third = store_of(a).log_tail.position
            assert await write_keys(a, range(KEYS // 3, KEYS)) <= 2 * OPERATIONS_BEHIND_BYTES_MAX + SLACK_BYTES
            assert a.replicator.cached_keys == CACHED_KEYS_MAX
            async with a.replicator._keys.saving:  # a running checkpoint raises the position only at its end
                assert store_of(a).checkpoint > first_third, "the log is folded into states while it grows"
        async with node_on(network, tmp_path / "a.db", "a") as a:
            assert (await a.replicator.get("key-000000", ORSet)).value == {0}
            assert a.replicator._keys.behind.byte_count <= 2 * OPERATIONS_BEHIND_BYTES_MAX + SLACK_BYTES
            await check_keys(a, KEYS)
            async with node_on(network, tmp_path / "b.db", "b", "a") as b:
                assert (await b.replicator.get("key-099999", ORSet, replicas=2, timeout=LONG)).value == {99_999}
                await check_keys(b, KEYS)
                assert store_of(b).vector == store_of(a).vector
                assert a.refusals == b.refusals == 0
                with_many = await idle_bytes(a, b)
    async with MemoryNetwork() as network:
        async with node_on(network, tmp_path / "c.db", "c") as c:
            await write_keys(c, range(10))
        async with (
            node_on(network, tmp_path / "c.db", "c") as c,
            node_on(network, tmp_path / "d.db", "d", "c") as d,
        ):
            await check_keys(c, 10)
            assert (await d.replicator.get("key-000009", ORSet, replicas=2, timeout=LONG)).value == {9}
            with_few = await idle_bytes(c, d)
    assert with_many <= 2 * with_few, "an idle replica says as much with many keys as with ten"
