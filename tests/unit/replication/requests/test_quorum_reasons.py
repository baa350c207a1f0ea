"""A quorum error says why each replica is missing."""

import anyio
import pytest

from calliope import UntypedEvent
from calliope.errors import StorageFullError
from crdts import GCounter
from replication import HandoverError, Node, QuorumTimeoutError
from replication.spaces import Hub
from tests.unit.replication.http_api.http_nodes import MemoryNetwork, api, node_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LONG = 60


async def write(node, replicas, timeout=LONG):
    await node.replicator.update("visits", GCounter, GCounter.increment, replicas=replicas, timeout=timeout)


async def error_with(text, call):
    """Repeat a call that fails until its error has a text: a node needs a moment to learn the reason."""
    with anyio.fail_after(LONG):
        while True:
            with pytest.raises(QuorumTimeoutError) as raised:
                await call()
            if text in str(raised.value):
                return raised.value


def fill_disk(node, monkeypatch):
    async def receive(*_, **__):
        raise StorageFullError("the disk is full")

    monkeypatch.setattr(node.journal.store, "receive", receive)


async def test_too_few_members_and_an_address_that_does_not_answer():
    async with api(peers=("nobody",)) as berlin:
        answer = await berlin.do("n", "GCounter", "increment", replicas="all", timeout=0.01, status=504)
        few, address = answer["reasons"]
        assert few == "too few members: this replica knows only itself"
        assert address.startswith("nobody has not answered")


@pytest.mark.slow
@pytest.mark.parametrize("reads", [False, True])
async def test_a_member_that_becomes_known_during_the_wait_is_required_and_named(reads):
    async with MemoryNetwork() as network, node_of(network, "server") as server:
        async with node_of(network, "old", ("server",)) as old:
            await write(old, 2)
        async with node_of(network, "new", (server.address,)) as new:
            error = await error_with(
                "(new, server)",
                lambda: new.replicator.get("visits", GCounter, "all", 0.1) if reads else write(new, "all", 0.1),
            )
    assert error.required == 3
    [reason] = error.reasons
    assert reason.startswith("old is not connected")


async def test_a_refusal_is_named():
    async with (
        Node.open("memory://", replica_id="a", listen="127.0.0.1:0", cluster="staging") as a,
        Node.open("memory://", replica_id="b", peers=[a.address]) as b,
    ):
        error = await error_with(f"{a.address} was refused", lambda: write(b, 2, 0.02))
    assert "cluster" in error.reasons[1]


@pytest.mark.slow
async def test_a_device_among_many_names_what_is_wrong_with_its_hub(tmp_path):
    async with Hub.open(tmp_path / "hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")

        async def device(name):
            secret = await hub.registry.add_device("acme", name)
            return Node.open("memory://", cluster="acme", replica_id=name, secret=secret, peers=[hub.address])

        for name in "abcde":
            async with await device(name) as other:
                await write(other, 2)
        async with await device("last") as last:
            await last.sync()
            await hub.registry.new_secret("acme", "last")
            error = await error_with("the secrets differ", lambda: write(last, 2, 0.05))
            assert [reason.split()[0] for reason in error.reasons] == [hub.address, "hub"]
            with pytest.raises(HandoverError, match=r"connected with no member: .* the secrets differ"):
                await last.leave(0)


@pytest.mark.slow
async def test_a_node_without_any_connection_names_the_addresses_that_fail():
    async with MemoryNetwork() as network, node_of(network, "device", ("proxy",)) as device:
        async with node_of(network, "server", ("device",)):
            await write(device, 2)
        error = await error_with("proxy has not answered", lambda: write(device, 2, 0.02))
    assert error.reasons[-1].startswith("server is not connected")


async def test_a_member_that_does_not_store_is_slow(monkeypatch):
    async with MemoryNetwork() as network, node_of(network, "a") as a, node_of(network, "b", ("a",)) as b:
        await write(a, 2)
        fill_disk(b, monkeypatch)
        error = await error_with("slow", lambda: write(a, 2, 0.02))
        assert error.reasons[0].startswith("b is slow: it is connected, and has not confirmed")


@pytest.mark.slow
async def test_a_reader_that_lacks_entries_says_that_it_is_catching_up(monkeypatch):
    async with MemoryNetwork() as network, node_of(network, "a") as a, node_of(network, "b", ("a",)) as b:
        await write(a, 2)
        stored, receive = anyio.Event(), b.journal.store.receive

        async def receive_late(*arguments, **options):
            await stored.wait()
            await receive(*arguments, **options)

        monkeypatch.setattr(b.journal.store, "receive", receive_late)
        await write(a, 1)
        try:
            error = await error_with("catching up", lambda: b.replicator.get("visits", GCounter, 2, 0.05))
        finally:
            stored.set()
        assert error.acknowledged == ("a", "b")


@pytest.mark.slow
async def test_a_newcomer_that_needs_a_snapshot_is_catching_up(monkeypatch):
    async with MemoryNetwork() as network, node_of(network, "a") as a:
        await write(a, 1)
        await a.replicator.checkpoint()
        await a.journal.store.forget_operations(through=a.journal.store.checkpoint)
        a._core.compacted(a.journal.store.floor)  # as the next gossip round does
        async with node_of(network, "b") as b:
            merged = anyio.Event()
            monkeypatch.setattr(b.replicator._machinery, "merge_states", lambda _states, **_: merged.wait())
            b.add_peer("a")
            try:
                await error_with("b is catching up: it needs a snapshot", lambda: write(a, 2, 0.02))
                await error_with("stored a snapshot", lambda: b.replicator.get("visits", GCounter, 2, 0.05))
            finally:
                merged.set()


def test_the_message_has_only_the_first_reasons():
    error = QuorumTimeoutError(9, ["a"], [f"r{number}" for number in range(8)])
    assert "r4; and 3 more; entries" in str(error)
    assert len(error.reasons) == 8


async def test_wait_until_held_covers_replicated_streams_and_not_plain_ones():
    async with api() as alone:
        await alone.node.journal.event_stream("plain", UntypedEvent).persist(UntypedEvent("Noted", {}))
        await alone.node.wait_until_held(2, 0)
        await alone.post("/streams/shared/events", type="Noted")
        with pytest.raises(QuorumTimeoutError, match="too few members"):
            await alone.node.wait_until_held(2, 0)
