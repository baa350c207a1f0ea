"""`/health` and `/ready`, and what `calliope status` shows of a node that is not healthy."""

import anyio
import pytest

from calliope import Journal, StorageError
from calliope.stores.memory import MemoryStore
from crdts import GCounter
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.replication.http_api.http_nodes import api, api_of
from tests.unit.replication.nodes.operation.operators import status_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

QUICK = Settings(
    gossip_interval_seconds=0.02, suspect_after_seconds=0.2, dead_after_seconds=0.3, report_silent_after_seconds=0.3
)


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


def node_of(network, name, *peers, journal=None):
    transport = network.transport(name, address=name)
    return Node(journal or Journal.open("memory://"), transport, replica_id=name, peers=peers, settings=QUICK)


async def until_readiness(node, reason):
    """Wait until a node is ready, or until it is not ready for a reason."""

    async def is_reported():
        said = await node.why_not_ready()
        return reason in said and bool(reason) == bool(said)

    await until(is_reported, seconds=30)


async def test_a_node_without_peers_is_ready_and_probes_need_no_token():
    async with api(token=b"t" * 16) as berlin:
        assert await berlin.get("/ready") == {"status": "ready", "replica_id": "berlin", "address": "berlin"}


async def test_a_new_node_is_healthy_but_not_ready_until_a_peer_answers():
    async with api(peers=("lisbon",)) as berlin:
        await berlin.get("/health")
        assert "no replica has answered" in (await berlin.get("/ready", 503))["error"]


@pytest.mark.slow
async def test_the_first_node_is_ready_when_an_address_leads_to_itself(network):
    async with node_of(network, "a", "a", "b", "c") as a:
        await until_readiness(a, "")


@pytest.mark.slow
async def test_a_node_is_not_ready_while_it_is_cut_off(network):
    async with node_of(network, "a"), node_of(network, "b", "a") as b:
        await until_readiness(b, "")
        network.cut("a", "b")
        await until_readiness(b, "reaches no other member of its cluster, which has 2")
        network.heal()
        await until_readiness(b, "")


async def test_a_young_node_stays_ready_when_all_other_members_are_removed(network):
    patient = Settings(gossip_interval_seconds=0.02, suspect_after_seconds=600, dead_after_seconds=900)
    transport = network.transport("b", address="b")
    async with (
        node_of(network, "a"),
        Node(Journal.open("memory://"), transport, replica_id="b", peers=["a"], settings=patient) as b,
    ):
        await until_readiness(b, "")
        await b.remove("a")
        assert await b.why_not_ready() == ""


@pytest.mark.slow
async def test_a_node_is_not_ready_while_it_lacks_entries(network):
    may_store = anyio.Event()

    class Slow(MemoryStore):
        async def receive(self, entries, *, snapshot=None):
            await may_store.wait()
            await super().receive(entries, snapshot=snapshot)

    async def opened():
        return Slow()

    async with node_of(network, "a") as a:
        await a.replicator.update("n", GCounter, GCounter.increment)
        async with node_of(network, "b", "a", journal=Journal(opened)) as b:
            await until_readiness(b, "it lacks 1 entries")
            may_store.set()
            await until_readiness(b, "")
            assert (await b.replicator.get("n", GCounter)).value == 1


@pytest.mark.slow
async def test_a_removed_node_fails_both_probes_and_refuses_writes_but_shows_its_status(network):
    async with node_of(network, "a") as a, node_of(network, "b", "a") as b, api_of(b) as opened:
        await opened.do("n", "GCounter", "increment", 1, replicas=2)
        await a.remove("b")
        await until_readiness(b, "was removed")
        for path in ("/health", "/ready"):
            assert (await opened.get(path, 503))["status"] == "removed"
        await opened.do("n", "GCounter", "increment", 1, status=503)
        await opened.delete("/keys/n", 503)
        await opened.post("/streams/room/events", 503, type="Said", data={})
        result = await status_of(opened)
    lines = result.stdout.splitlines()
    assert (result.exit_code, lines[0], lines[-1]) == (1, "node b removed at b", "key  n  GCounter  1")
    assert "'b' was removed from the cluster" in result.stderr


@pytest.mark.slow
async def test_the_status_shows_the_members_while_the_journal_fails():
    async with api() as berlin:
        berlin.fail(StorageError("the disk is gone"))
        result = await status_of(berlin)
    assert (result.exit_code, "member  berlin" in result.stdout, "the disk is gone" in result.stderr) == (1, True, True)


@pytest.mark.slow
async def test_the_status_says_what_a_silent_member_holds_back(network):
    async with node_of(network, "a") as a, api_of(a) as opened:
        async with node_of(network, "b", "a") as b:
            await b.replicator.update("n", GCounter, GCounter.increment, replicas=2)
        await a.replicator.update("n", GCounter, GCounter.increment)
        with anyio.fail_after(30):
            while "holds_back" not in (await opened.get("/members"))["members"][1]:  # noqa: ASYNC110
                await anyio.sleep(0.05)
        assert "log entries cannot be archived" in (await status_of(opened)).stdout.partition("silent  b  ")[2]


@pytest.mark.slow
async def test_the_status_names_a_listed_address_that_holds_cleanup_back(network):
    async def is_reported():
        return "silent_addresses" in await opened.get("/members")

    async with node_of(network, "a", "b", "gone") as a, node_of(network, "b"), api_of(a) as opened:
        await until(is_reported)
        assert [each["address"] for each in (await opened.get("/members"))["silent_addresses"]] == ["gone"]
        assert "remove_peer" in (await status_of(opened)).stdout.partition("silent  address gone  ")[2]
        a.remove_peer("gone")
        assert not await is_reported()


@pytest.mark.slow
async def test_two_sides_that_have_removed_each_other_fail_both_probes(network):
    async with node_of(network, "a") as a, node_of(network, "b", "a") as b, api_of(a) as opened:
        await b.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=30)
        network.cut("a", "b")
        await a.remove("b")
        await b.remove("a")
        network.heal()
        await until_readiness(a, "the cluster is split")
        for probe in ("/health", "/ready"):
            answer = await opened.get(probe, 503)
            assert (answer["status"], answer["error"]) == ("split", a.split)
        shown = await status_of(opened)
        assert (shown.exit_code, "have removed each other" in shown.output) == (1, True)


@pytest.mark.slow
async def test_the_status_and_the_page_say_why_a_home_waits(network):
    async with node_of(network, "a", "b") as a, api_of(a) as opened:
        assert "home  a home at this replica waits: this journal is new" in (await status_of(opened)).stdout
        assert "this journal is new" in (await opened.get("/ui/data/about"))["homes"][0]
        async with node_of(network, "b"):
            await a.sync()
        assert "home" not in (await status_of(opened)).stdout
        assert (await opened.get("/ui/data/about"))["homes"] == []
