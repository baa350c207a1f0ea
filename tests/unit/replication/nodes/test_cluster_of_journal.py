"""A journal remembers its cluster, and its data reaches another one only after an explicit move."""

import json
from pathlib import Path

import pytest

from calliope import Journal
from crdts import ORSet
from replication import Node, WrongClusterError
from replication.transports.memory import MemoryNetwork

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = Path(__file__).parents[3] / "data" / "stored" / "cluster-fact-1.json"


def member(network: MemoryNetwork, place: Path | str, name: str, cluster: str, **more) -> Node:
    return Node.open(place, replica_id=name, transport=network.transport(name, address=name, cluster=cluster), **more)


@pytest.fixture
async def tablet(tmp_path) -> Path:
    """Return a journal of the cluster "acme". It knows the member "hub", and that "server" was removed."""
    path = tmp_path / "tablet.db"
    async with (
        MemoryNetwork() as network,
        member(network, "memory://", "hub", "acme"),
        member(network, "memory://", "server", "acme"),
        member(network, path, "tablet", "acme", peers=["hub", "server"]) as node,
    ):
        await node.replicator.update("list", ORSet, lambda items: items.add("pump"), replicas=3, timeout=30)
        await node.remove("server")
        await node.replicator.update("list", ORSet, lambda items: items.add("hose"), replicas=2, timeout=30)
    return path


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{"cluster": "bolt"}, {"cluster": "bolt", "move_from": "other"}, {"listen": "127.0.0.1:0"}]
)
async def test_a_start_in_another_cluster_is_refused_and_changes_nothing(tablet, options):
    async with Journal.open(tablet) as journal:
        before = await journal.store.remembered(), journal.store.log_id
    with pytest.raises(WrongClusterError, match="belongs to the cluster 'acme'"):
        async with Node.open(tablet, replica_id="tablet", **options):
            pass
    async with Journal.open(tablet) as journal:
        assert await journal.store.remembered() == before[0]
    async with Node.open(tablet, replica_id="tablet", offline=True) as node:
        assert node.journal.store.log_id == before[1]


@pytest.mark.slow
async def test_a_moved_journal_brings_its_data_but_neither_members_nor_removals(tablet):
    for _ in range(2):
        async with (
            MemoryNetwork() as network,
            member(network, "memory://", "server", "bolt") as server,
            member(network, tablet, "tablet", "bolt", peers=["server"], move_from="acme") as node,
        ):
            await node.wait_until_held("all", timeout=30)
            assert (await server.replicator.get("list", ORSet)).value == {"pump", "hose"}
            assert [one.replica_id for one in await node.members()] == ["tablet", "server"]
    with pytest.raises(WrongClusterError, match="belongs to the cluster 'bolt'"):
        async with Node.open(tablet, replica_id="tablet", cluster="acme"):
            pass


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"offline": True}, {"offline": True, "cluster": "acme"}])
async def test_an_offline_node_reads_its_journal_and_dials_nothing(tablet, options):
    async with Node.open(tablet, replica_id="tablet", **options) as node:
        assert (await node.replicator.get("list", ORSet)).value == {"pump", "hose"}
        node._links.seek([("127.0.0.1:1", "hub")])  # as when the member has been silent for a while
        assert node._links.addresses == ()
        with pytest.raises(ValueError, match="this node is offline"):
            node.add_peer("127.0.0.1:1")


@pytest.mark.slow
async def test_a_journal_that_has_worked_alone_joins_any_cluster(tmp_path):
    for options in ({}, {"cluster": "acme"}):
        async with Node.open(tmp_path / "a.db", replica_id="a", **options) as node:
            facts = await node.journal.store.remembered()
    assert facts["cluster"] == b"acme"


async def test_a_journal_adopts_the_default_cluster_at_its_first_connection():
    async with (
        Node.open("memory://", replica_id="hub", listen="127.0.0.1:0") as hub,
        Node.open("memory://", replica_id="a") as node,
    ):
        node.add_peer(hub.address)
        await node.replicator.get("list", ORSet, replicas=2, timeout=30)
        assert (await node.journal.store.remembered())["cluster"] == b"calliope"


async def test_the_stored_name_is_read(tmp_path):
    async with Journal.open(tmp_path / "a.db") as journal:
        await journal.store.remember("cluster", bytes.fromhex(json.loads(SAMPLE.read_text())["cluster"]))
    with pytest.raises(WrongClusterError, match="'bäckerei'"):
        async with Node.open(tmp_path / "a.db", replica_id="a", cluster="acme"):
            pass


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"offline": True, "peers": ["127.0.0.1:1"]}, "connects to nothing"),
        ({"offline": True, "listen": "127.0.0.1:0"}, "connects to nothing"),
        ({"cluster": "acme", "move_from": "acme"}, "another cluster"),
    ],
)
def test_arguments_that_contradict_each_other_are_refused(options, said):
    with pytest.raises(ValueError, match=said):
        Node.open("memory://", replica_id="a", **options)
