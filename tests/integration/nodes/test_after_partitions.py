"""What a node has stored in a partition still prevents wrong results after its restart, on each store."""

from collections.abc import Callable, Iterator
from functools import partial

import pytest

from calliope.domain import HomeError, Rejection, homes
from crdts import GCounter, ORSet
from replication import Node, QuorumTimeoutError, RequestIdError, Settings
from replication.asgi import SharedNode
from replication.transports.memory import MemoryNetwork
from tests.helpers import nats, postgres
from tests.helpers.many_writers import LONG_NAMES, fill, written_by
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import Sold, halls
from tests.unit.replication.http_api.http_nodes import api_of

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PATIENCE_SECONDS = 120
ONCE = {"replicas": "majority", "request_id": "once"}


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def url(request, tmp_path) -> Iterator[str]:
    if request.param == "sqlite":
        yield str(tmp_path / "journal.db")
    elif request.param == "postgres":
        yield postgres.url_of_schema(request.getfixturevalue("postgres_url"), postgres.new_schema())
    else:
        with nats.own_server() as running:
            yield nats.url_of_journal(running.url, nats.new_journal())


def on(network: MemoryNetwork, name: str, *peers: str, url: object = "memory://", opener: Callable = Node.open):
    transport, settings = network.transport(name, address=name), Settings(gossip_interval_seconds=0.1)
    return opener(url, replica_id=name, transport=transport, peers=peers, settings=settings)


def block(names: ORSet) -> None:
    names.add("bob")


def unblock(names: ORSet) -> None:
    names.remove("bob")


async def block_again_without_asia(network: MemoryNetwork, eu: Node) -> None:
    await eu.replicator.update("blocked", ORSet, block, replicas=2, timeout=PATIENCE_SECONDS)
    network.cut("eu", "asia")
    await eu.replicator.update("blocked", ORSet, block)


async def test_a_repeated_removal_is_refused_after_a_restart(url):
    async with MemoryNetwork() as network, on(network, "eu") as eu:
        async with on(network, "asia", "eu", url=url) as asia:
            await block_again_without_asia(network, eu)
            with pytest.raises(QuorumTimeoutError):
                await asia.replicator.update("blocked", ORSet, unblock, timeout=0.01, **ONCE)
        network.heal()
        async with on(network, "asia", "eu", url=url) as asia:
            with pytest.raises(RequestIdError, match="repeat only the removal"):
                await asia.replicator.update("blocked", ORSet, unblock, timeout=PATIENCE_SECONDS, **ONCE)


async def test_a_worker_of_a_shared_node_is_refused_too(tmp_path):
    async with MemoryNetwork() as network, on(network, "eu") as eu:
        shared = on(network, "asia", "eu", url=tmp_path / "asia.db", opener=SharedNode)
        async with shared.running():
            call = partial(shared.replicator.update, "blocked", ORSet, unblock, **ONCE)
            await block_again_without_asia(network, eu)
            with pytest.raises(QuorumTimeoutError):
                await call(timeout=0.01)
            network.heal()
            with pytest.raises(RequestIdError, match="repeat only the removal"):
                await call(timeout=PATIENCE_SECONDS)


@pytest.mark.parametrize("is_conditional", [False, True])
async def test_a_client_of_the_http_api_is_refused_too(is_conditional):
    async def error_of(timeout: float) -> str:
        body = {"type": "ORSet", "method": "remove", "arguments": ["bob"], "timeout": timeout, **ONCE}
        return (await (await api.client.post("/keys/blocked", json=body, headers=headers)).json()).get("error", "")

    async with (
        MemoryNetwork() as network,
        on(network, "eu") as eu,
        on(network, "asia", "eu") as asia,
        api_of(asia) as api,
    ):
        await block_again_without_asia(network, eu)
        version = (await api.client.get("/keys/blocked?type=ORSet")).headers["ETag"]
        headers = {"If-Match": version} if is_conditional else {}
        assert "1 of the required 2" in await error_of(0.01)
        network.heal()
        assert "repeat only the removal" in await error_of(60)


async def test_a_site_that_two_nodes_have_joined_has_no_majority_after_a_restart(url):
    async def is_alone() -> bool:
        return [member.state for member in await c.members()].count("alive") == 1

    async def names_the_silent_ones() -> bool:
        with pytest.raises(QuorumTimeoutError) as caught:
            await c.replicator.get("hits", GCounter, "majority", timeout=0.5)
        return "b has not confirmed the last change" in str(caught.value)

    async with MemoryNetwork() as network, on(network, "d") as d, on(network, "e") as e:
        async with on(network, "c", url=url) as c:
            async with on(network, "a", "c") as a, on(network, "b", "a", "c") as b:
                for node in (c, a, b):
                    await node.replicator.update("hits", GCounter, GCounter.increment, replicas=3, timeout=60)
            await until(is_alone)
            for node in (d, e):
                node.add_peer("c")
            await c.replicator.find("hits", 3, PATIENCE_SECONDS)
        async with on(network, "c", "d", "e", url=url) as c:
            await until(names_the_silent_ones)


async def test_a_new_home_still_waits_for_a_listed_site_after_a_restart(url, monkeypatch):
    async with MemoryNetwork() as network, on(network, "oslo"):
        async with on(network, "berlin", "oslo") as berlin:
            await halls(berlin.journal, "berlin").execute("hall", Sold(8), replicas=2, timeout=PATIENCE_SECONDS)
        network.cut("oslo", "berlin")
        async with on(network, "lisbon"):
            async with on(network, "berlin", "lisbon", "oslo", url=url) as berlin:
                await until(lambda: berlin.peers)
            async with on(network, "berlin", "lisbon", "oslo", url=url) as berlin:
                await berlin.replicator.find("any", 2, PATIENCE_SECONDS)
                monkeypatch.setattr(homes, "CATCH_UP_SECONDS", 1)
                with pytest.raises(HomeError, match="No replica has answered at oslo;"):
                    await halls(berlin.journal, "berlin").execute("hall", Sold(8))
                network.heal()
                monkeypatch.setattr(homes, "CATCH_UP_SECONDS", PATIENCE_SECONDS)
                with pytest.raises(Rejection):
                    await halls(berlin.journal, "berlin").execute("hall", Sold(8))


async def test_the_deletion_of_a_counter_with_thousands_of_writers_is_stored_and_replicated(url, tmp_path):
    for place in (url, tmp_path / "b.db"):
        await fill(place, {"hits": written_by(LONG_NAMES, GCounter, GCounter.increment)})
    async with MemoryNetwork() as network:
        async with on(network, "a", url=url) as a:
            await a.replicator.delete("hits")
        async with on(network, "a", url=url) as a, on(network, "b", "a", url=tmp_path / "b.db") as b:
            await a.replicator.update("hits", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
            assert [(await node.replicator.get("hits", GCounter)).value for node in (a, b)] == [1, 1]
