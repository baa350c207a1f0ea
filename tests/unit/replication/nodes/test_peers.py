"""Peers of a running node: adding, removing, finding them again by address; and errors after a node was removed."""

import anyio
import pytest

from calliope import Journal
from crdts import GCounter, VersionVector
from replication import Node, QuorumTimeoutError, ReplicaRemovedError, Settings, wire
from replication.core.messages import Digest, Row
from replication.engine.greeting import OUR_GREETING
from replication.errors import ConnectionLostError
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio

QUICK = Settings(gossip_interval_seconds=0.02, suspect_after_seconds=0.2, dead_after_seconds=0.6)


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


def node_of(network, name, *peers, url="memory://"):
    return Node(Journal.open(url), network.transport(name, address=name), replica_id=name, peers=peers, settings=QUICK)


async def value_of(node, expected):
    await node.replicator.wait_until("n", lambda counter: counter.value == expected, timeout=20)


@pytest.mark.slow
async def test_replicas_that_only_a_dead_one_had_connected_find_each_other(network):
    network.cut("b", "c")  # on a busy machine, they could suspect and dial each other too early
    async with node_of(network, "b", "a") as b, node_of(network, "c", "a") as c:
        async with node_of(network, "a"):
            await c.replicator.update("n", GCounter, GCounter.increment, replicas=3, timeout=20)
            assert b.peers == c.peers == {"a"}
        network.heal()
        await c.replicator.update("n", GCounter, GCounter.increment)
        await value_of(b, 2)


@pytest.mark.slow
async def test_a_peer_is_added_to_a_running_node_and_removed_from_it(network):
    async with node_of(network, "a") as a, node_of(network, "b") as b:
        with pytest.raises(QuorumTimeoutError):
            await b.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=0.05)
        b.add_peer("a")
        assert b.peer_addresses == ("a",)
        await value_of(a, 1)
        b.remove_peer("a")
        assert b.peer_addresses == ()
        await until(lambda: not b.peers)
        with pytest.raises(ValueError, match="'a' is not among the peers of this node"):
            b.remove_peer("a")
        with pytest.raises(ValueError, match="it is this node itself"):
            b.add_peer("b")
        with pytest.raises(TypeError, match="address must be a str, not 5"):
            b.add_peer(5)


async def test_its_own_address_among_the_peers_is_not_a_replica_to_wait_for(network):
    async with node_of(network, "alone", "alone") as alone:
        await alone.replicator.get("n", GCounter, replicas="all")
    async with node_of(network, "a", "a", "b") as a, node_of(network, "b", "a", "b"):  # one list for all nodes
        await a.replicator.update("n", GCounter, GCounter.increment, replicas="all")


@pytest.mark.slow
async def test_two_addresses_of_one_replica_count_once(network):
    async with node_of(network, "b", "a") as b:
        async with node_of(network, "a"):
            await b.replicator.update("n", GCounter, GCounter.increment, replicas="all")
        moved = network.transport("a", address="elsewhere")
        async with Node(Journal.open("memory://"), moved, replica_id="a", settings=QUICK):
            b.add_peer("elsewhere")
            await b.replicator.update("n", GCounter, GCounter.increment, replicas="all")


@pytest.mark.slow
async def test_a_removed_replica_reports_its_removal(network, tmp_path, caplog):
    async with node_of(network, "a") as a:
        async with node_of(network, "b", "a", url=tmp_path / "b.db") as b:
            await b.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=20)
            async with anyio.create_task_group() as tasks:

                async def wait_in_vain():
                    with pytest.raises(ReplicaRemovedError, match="replica 'b' was removed from the cluster"):
                        await b.replicator.update("n", GCounter, GCounter.increment, replicas=3, timeout=60)

                tasks.start_soon(wait_in_vain)
                await value_of(a, 2)
                await a.remove("b")
            assert (await b.members())[0].state == "removed"
        caplog.clear()
        async with node_of(network, "b", "a", url=tmp_path / "b.db") as b:  # it knows at once
            with pytest.raises(ReplicaRemovedError):
                await b.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=60)
        assert "replica b was removed from the cluster" in caplog.text
        async with node_of(network, "new b", "a", url=tmp_path / "b.db") as b:  # it joins under another id
            await b.replicator.update("n", GCounter, GCounter.increment)
            await value_of(a, 3)


@pytest.mark.slow
async def test_a_message_that_arrives_while_a_node_closes_raises_no_error(network, tmp_path):
    class Late:
        """A connection that still has a message when the engine has stopped: its peer lacks everything."""

        replica_id = peer_address = "b"

        def __init__(self):
            self.messages = [
                wire.encode(Digest(Row("b", 1, "b~01", VersionVector(), ""), VersionVector())),
                OUR_GREETING.encoded(),
            ]

        async def receive(self):
            if not self.messages:
                raise ConnectionLostError("closed")
            return self.messages.pop()

        async def send(self, data): ...
        async def aclose(self, reason=""): ...

    async with node_of(network, "a", url=tmp_path / "a.db") as a, node_of(network, "b", "a"):
        await a.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=20)
    async with node_of(network, "a", url=tmp_path / "a.db") as a:  # the entry is on the disk only
        pass
    late = Late()
    await a._engine.serve(late)
    assert not late.messages
