"""Nodes forget what was removed, and a device that was never online loses nothing by it."""

import anyio
import pytest

from crdts import LWWMap, ORMap, PNCounter, Text
from replication import Node, Settings
from tests.unit.replication.http_api.http_nodes import MemoryNetwork, node_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def log_in_and_out(sessions):
    for number in range(200):
        sessions.assign(f"session {number}", "here")
        sessions.remove(f"session {number}")


def fill(cart):
    for _ in range(200):
        cart.update("milk", PNCounter, lambda count: count.increment())


def rewrite(note):
    for _ in range(200):
        note.insert(0, "call back")
        note.delete(0, 9)


EAGER = Settings(garbage_bytes=0)  # by default, keys as small as these keep what was removed

CHANGES = {"sessions": (LWWMap, log_in_and_out), "cart": (ORMap, fill), "note": (Text, rewrite)}


async def until_small(*nodes):
    """Wait until all keys take little space on all nodes."""
    with anyio.fail_after(60):
        for node in nodes:
            for key, (crdt_type, _) in CHANGES.items():
                while len((await node.replicator.get(key, crdt_type)).to_bytes()) > 400:  # noqa: ASYNC110 - no event
                    await anyio.sleep(0.02)


@pytest.mark.slow
async def test_keys_become_small_on_all_nodes():
    async with (
        MemoryNetwork() as network,
        node_of(network, "berlin", settings=EAGER) as berlin,
        node_of(network, "rome", ("berlin",), settings=EAGER) as rome,
    ):
        for key, (crdt_type, change) in CHANGES.items():
            await berlin.replicator.update(key, crdt_type, change, replicas=2, timeout=30)
        await until_small(berlin, rome)
        for node in (berlin, rome):
            assert (await node.replicator.get("cart", ORMap)).value == {"milk": 200}


@pytest.mark.slow
async def test_what_a_device_wrote_before_it_met_the_others_is_there(tmp_path):
    async with Node.open(tmp_path / "phone.db", replica_id="phone") as phone:
        await phone.replicator.update("sessions", LWWMap, lambda sessions: sessions.assign("session 1", "phone"))
        await phone.replicator.update("cart", ORMap, lambda cart: cart.update("tea", PNCounter, PNCounter.increment))
        await phone.replicator.update("note", Text, lambda note: note.insert(0, "buy tea"))
    async with MemoryNetwork() as network, node_of(network, "berlin", settings=EAGER) as berlin:
        for key, (crdt_type, change) in CHANGES.items():
            await berlin.replicator.update(key, crdt_type, change)
        await until_small(berlin)
        transport = network.transport("phone", address="phone")
        async with Node.open(tmp_path / "phone.db", replica_id="phone", transport=transport, peers=["berlin"]) as phone:
            for node in (berlin, phone):
                with anyio.fail_after(60):
                    await node.replicator.wait_until("note", lambda note: note.value == "buy tea")
                    await node.replicator.wait_until("cart", lambda cart: cart.value == {"milk": 200, "tea": 1})
                    await node.replicator.wait_until("sessions", lambda each: each.value == {"session 1": "phone"})
