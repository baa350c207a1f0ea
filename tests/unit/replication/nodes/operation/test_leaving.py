"""A node leaves its cluster without losing a write, and a removed node refuses writes."""

from contextlib import AsyncExitStack

import anyio
import pytest

from calliope import Journal, JournalClosedError, UntypedEvent
from crdts import GCounter
from replication import HandoverError, Node, Settings, WriteRefusedError
from replication.transports.memory import MemoryNetwork
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import emails, people

pytestmark = pytest.mark.anyio

QUICK = Settings(gossip_interval_seconds=0.02, suspect_after_seconds=0.2, dead_after_seconds=0.6)
PATIENCE_SECONDS = 30


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


def node_of(network, name, *peers, url="memory://", keys=None):
    journal = Journal.open(url, keys=keys)
    return Node(
        journal, network.transport(name, address=name), replica_id=name, peers=peers, settings=QUICK, local=["plain"]
    )


async def count(node, replicas=1):
    await node.replicator.update("n", GCounter, GCounter.increment, replicas=replicas, timeout=PATIENCE_SECONDS)


async def counted(node):
    return (await node.replicator.get("n", GCounter)).value


async def states(node):
    return {member.replica_id: member.state for member in await node.members()}


@pytest.mark.slow
async def test_a_node_hands_over_what_it_wrote_offline_and_leaves(network, caplog):
    async with node_of(network, "a") as a, node_of(network, "b", "a") as b:
        await count(b, 2)
        network.cut("a", "b")
        await count(b)
        network.heal()
        await b.leave(PATIENCE_SECONDS)
        assert (await counted(a), await states(a)) == (2, {"a": "alive", "b": "removed"})
        await b.leave()
        await count(a, "all")
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == []


async def test_every_write_that_races_with_leaving_is_handed_over_or_refused(network):
    written = 0

    async def write(node):
        nonlocal written
        with pytest.raises((JournalClosedError, WriteRefusedError), match="nothing was written"):  # noqa: PT012
            while True:
                await count(node)
                written += 1

    async with node_of(network, "a") as a, node_of(network, "b", "a") as b:
        await b.wait_until_held(2)
        async with anyio.create_task_group() as tasks:
            for _ in range(3):
                tasks.start_soon(write, b)
            await a.replicator.wait_until("n", lambda counter: counter.value > 5)
            await b.leave(PATIENCE_SECONDS)
        assert await counted(a) == written


@pytest.mark.slow
async def test_a_leaving_node_does_not_take_over_from_another_one(network):
    async with node_of(network, "a") as a, node_of(network, "b", "a") as b, node_of(network, "c", "a", "b") as c:
        await count(c, 3)
        network.cut("a", "b")
        network.cut("a", "c")
        for node in (b, c):
            await count(node)
            with pytest.raises(HandoverError, match="no member that stays confirmed them within 0 seconds"):
                await node.leave(0)
            assert "is leaving" in await node.why_not_ready()
        for node in (b, c):
            with pytest.raises(HandoverError, match="keep its journal"):
                await node.leave(0.1)
        assert "removed" not in {*(await states(b)).values(), *(await states(c)).values()}
        network.heal()
        for node in (b, c):
            await node.leave(PATIENCE_SECONDS)
        assert await counted(a) == 3


@pytest.mark.slow
async def test_four_nodes_in_a_row_leave_at_once(network):
    async with AsyncExitStack() as stack:
        nodes = [await stack.enter_async_context(node_of(network, "0"))]
        for number in range(1, 5):
            nodes.append(await stack.enter_async_context(node_of(network, str(number), str(number - 1))))
        await count(nodes[4], 5)
        async with anyio.create_task_group() as tasks:
            for node in nodes[1:]:
                await count(node)
                tasks.start_soon(node.leave, PATIENCE_SECONDS)
        assert await counted(nodes[0]) == 5


async def test_the_only_member_stays(network):
    async with node_of(network, "a") as a:
        with pytest.raises(HandoverError, match="the cluster has no other member"):
            await a.leave()
        with pytest.raises(ValueError, match="timeout must be"):
            await a.leave(-1)
        await count(a)


@pytest.mark.slow
async def test_the_keys_of_personal_data_are_handed_over(network):
    async with node_of(network, "a", keys="memory://") as a:
        await people(a).persist(Registered("ada", ADA))
        async with node_of(network, "b", "a", keys="memory://") as b:
            await count(b, 2)
            await a.leave(PATIENCE_SECONDS)
            assert await emails(b, 1) == [ADA]


@pytest.mark.slow
async def test_a_removed_node_refuses_every_replicated_write_also_after_a_restart(network, tmp_path):
    async def check(node):
        held = node.journal.store.vector
        stream = node.journal.replicated_event_stream("r", UntypedEvent, replica_id="b", follows="observed")
        for write in (
            lambda: count(node),
            lambda: node.replicator.delete("n"),
            lambda: node.replicator.expire("n", 5),
            lambda: stream.persist(UntypedEvent("Said", 1)),
        ):
            with pytest.raises(WriteRefusedError, match="'b' was removed from the cluster, so nothing was written"):
                await write()
        assert (node.journal.store.vector, await counted(node)) == (held, 1)
        await node.journal.event_stream("plain", UntypedEvent).persist(UntypedEvent("Said", 1))

    async with node_of(network, "a"), node_of(network, "b", "a", url=tmp_path / "b.db") as b:
        await count(b, 2)
        await b.leave(PATIENCE_SECONDS)
        await check(b)
    async with node_of(network, "b", url=tmp_path / "b.db") as b:
        await check(b)
        with pytest.raises(HandoverError, match="it was removed before this handover"):
            await b.leave()


@pytest.mark.slow
async def test_leaving_reports_what_another_process_wrote_after_the_handover(network, tmp_path, monkeypatch):
    # This stands for a write just before the removal is stored, or by a process of release 0.3.0.
    monkeypatch.setattr("calliope.stores.replica.log_batch.check_not_removed", lambda *_: None)
    async with node_of(network, "a") as a, node_of(network, "b", "a", url=tmp_path / "b.db") as b:
        await count(b, 2)
        network.cut("a", "b")
        with pytest.raises(HandoverError):
            await b.leave(0)
        network.heal()
        with anyio.fail_after(PATIENCE_SECONDS):
            while (await states(b))["b"] != "removed":  # noqa: ASYNC110 - no event
                await anyio.sleep(0.02)
        async with Journal.open(tmp_path / "b.db") as other:
            await other.replicated_event_stream("r", UntypedEvent, replica_id="b", follows="observed").persist(
                UntypedEvent("Said", 1)
            )
        with pytest.raises(HandoverError, match="another process wrote to its journal meanwhile"):
            await b.leave()
        assert await counted(a) == 1
