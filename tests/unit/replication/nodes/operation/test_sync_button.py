"""`sync` as a person meets it: on the first day, without a network, and while the program closes."""

from dataclasses import dataclass

import anyio
import pytest

from calliope import Journal
from calliope.errors import JournalClosedError
from calliope.stores.memory import MemoryStore
from replication import QuorumTimeoutError
from replication.connections.links import HURRIED_SECONDS
from replication.errors import PeerRefusedError
from replication.operation.syncing import PATIENCE_SECONDS
from replication.transports.memory import MemoryTransport
from tests.simulation.node_stories import copy_of
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time
from tests.unit.replication.nodes.operation.operators import refuse_entries


async def seconds_until_sync_fails(node, timeout=None) -> float:
    began = anyio.current_time()
    with pytest.raises(QuorumTimeoutError, match="hub"):
        await node.sync(timeout)
    return anyio.current_time() - began


@in_virtual_time
async def test_two_empty_replicas_are_synced(cluster):
    await cluster.start("hub")
    device = await cluster.start("device", "hub")
    with anyio.fail_after(1):
        await device.sync()


@in_virtual_time
async def test_a_device_says_at_once_that_no_address_answers_unless_it_has_a_timeout(cluster):
    device = await cluster.start("device", "hub", listens=False)
    assert await seconds_until_sync_fails(device) <= 1
    await anyio.sleep(100)
    assert await seconds_until_sync_fails(device) <= 1
    assert await seconds_until_sync_fails(device, 7) == pytest.approx(7)


@pytest.mark.slow
@in_virtual_time
async def test_sync_dials_at_once_and_does_not_report_an_old_failure(cluster):
    device = await cluster.start("device", "hub", listens=False)
    for _ in range(5):
        await anyio.sleep(100)
        await cluster.start("hub")
        with anyio.fail_after(2 * HURRIED_SECONDS):
            await device.sync()
        await cluster.stop("hub")


@pytest.mark.slow
@in_virtual_time
async def test_many_calls_do_not_flood_an_address(cluster, monkeypatch):
    device = await cluster.start("device", "hub", listens=False)
    await anyio.sleep(100)
    dialled, connect = [], MemoryTransport.connect

    async def counted(self, address):
        dialled.append(address)
        return await connect(self, address)

    monkeypatch.setattr(MemoryTransport, "connect", counted)
    for _ in range(200):
        await seconds_until_sync_fails(device, 0.01)
    assert 1 <= len(dialled) <= 1 + 2 / HURRIED_SECONDS


@pytest.mark.slow
@in_virtual_time
async def test_sync_waits_for_a_member_whose_address_is_only_remembered(cluster):
    await cluster.form(["hub", "other"])
    await add(await cluster.start("device", "hub", listens=False), "a", replicas=3)
    await anyio.sleep(5)
    await cluster.stop("device", "hub")
    device = await cluster.start("device", "hub", listens=False)
    await device.sync()
    assert device.peers == {"other"}


@in_virtual_time
async def test_a_link_that_breaks_during_sync_has_time_to_return(cluster, monkeypatch):
    await cluster.start("hub")
    device = await cluster.start("device", "hub", listens=False)
    refuse_entries(monkeypatch, cluster.stores["hub"])
    await add(device, "a")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(device.sync)
        await anyio.sleep(1)
        await cluster.stop("hub")
        await anyio.sleep(PATIENCE_SECONDS / 5)
        await cluster.start("hub")
    assert not await device.unsynced()


@in_virtual_time
async def test_a_refusal_during_sync_ends_it(cluster, monkeypatch):
    await cluster.start("hub")
    device = await cluster.start("device", "hub", listens=False)
    await anyio.sleep(1)
    refuse_entries(monkeypatch, cluster.stores["hub"])
    await add(device, "a")

    async def refuse(_self, address):
        raise PeerRefusedError(address, "the space is full")

    async def hang_up() -> None:
        await anyio.sleep(1)
        await cluster.stop("hub")

    monkeypatch.setattr(MemoryTransport, "connect", refuse)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(hang_up)
        assert await seconds_until_sync_fails(device) <= 2


@pytest.mark.parametrize("timeout", [None, 3600])
@in_virtual_time
async def test_sync_ends_when_its_node_closes(cluster, timeout):
    device = await cluster.start("device", "hub")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cluster.stop, "device")
        with anyio.fail_after(1), pytest.raises(JournalClosedError):
            await device.sync(timeout)


@dataclass
class Noted:
    text: str


@pytest.mark.slow
@in_virtual_time
async def test_events_from_before_the_first_node_are_unsynced_under_the_id_of_any_member(cluster, monkeypatch):
    store = MemoryStore()

    async def opened() -> MemoryStore:
        return store

    async with Journal(opened) as journal:
        await journal.replicated_event_stream("notes", Noted, replica_id="hub", follows="observed").persist(
            Noted("early")
        )
        cluster.stores["device"] = copy_of(store)
    await cluster.start("hub")
    with monkeypatch.context() as patch:
        refuse_entries(patch, cluster.stores["hub"])
        device = await cluster.start("device", "hub")
        await anyio.sleep(5)
        assert [*(await device.unsynced()).events] == ["notes"]
    await device.sync()
    assert not await device.unsynced()
