"""A node knows what no other member has confirmed, and `sync` waits for that or says why it cannot."""

import json
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Annotated

import anyio
import pytest

from calliope.errors import StorageFullError
from calliope.personal import Personal
from calliope.retention.replicated.whole_log import WholeLog
from calliope.stores.memory import MemoryStore
from crdts import ORSet, VersionVector
from replication import Node, QuorumTimeoutError, ReplicaRemovedError
from replication import node as node_module
from replication.core.links.peer_reports import CONFIRMED
from replication.keys.machinery import KeyMachinery
from replication.operation.confirmations import RETRY_SECONDS
from replication.operation.syncing import PATIENCE_SECONDS
from replication.transports.memory import MemoryConnection
from tests.simulation.node_stories import copy_of
from tests.unit.replication.nodes.operation.clusters import Cluster, in_virtual_time
from tests.unit.replication.nodes.operation.operators import refuse_entries, restore_hub

SAMPLE = Path(__file__).parents[4] / "data" / "stored" / "confirmations-1.json"


async def write(node: Node, *keys: str, element: object = 1) -> None:
    for key in keys:
        await node.replicator.update(key, ORSet, lambda value: value.add(element))


async def unsynced(node: Node, prefix: str = "") -> set[str]:
    return set((await node.unsynced(prefix)).keys)


async def pair(cluster: Cluster, *keys: str) -> tuple[Node, Node]:
    """Return a hub and a device that has synced some keys."""
    hub, device = await cluster.start("hub"), await cluster.start("device", "hub")
    await write(device, *keys)
    await device.sync()
    return hub, device


async def offline_again(cluster: Cluster, *, is_killed: bool = False) -> Node:
    """Start the device again without a network. If it is killed, its journal gets nothing at the end."""
    disk = copy_of(cluster.stores["device"])
    await cluster.stop("device")
    if is_killed:
        cluster.stores["device"] = disk
    cluster.part(["device"], ["hub"])
    return await cluster.start("device", "hub")


def watch_facts(monkeypatch, store: MemoryStore, errors: list[Exception]) -> list[bytes]:
    """Return the list of the stored confirmations. While there is an error, storing them fails."""
    stored, remember = [], MemoryStore.remember

    async def watched(self, name, fact):
        if self is store and name == CONFIRMED:
            if errors:
                raise errors[0]
            stored.append(fact)
        await remember(self, name, fact)

    monkeypatch.setattr(MemoryStore, "remember", watched)
    return stored


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
@in_virtual_time
async def test_a_device_without_a_network_knows_what_is_confirmed(cluster, is_killed):
    hub, device = await pair(cluster, "a", "b", "c")
    await write(hub, "of the hub")
    await write(device, "later")
    await anyio.sleep(3)
    device = await offline_again(cluster, is_killed=is_killed)
    assert not await device.unsynced()

    await write(device, "new")
    assert (await device.members())[1].lag == 1
    await device.replicator.delete("a")
    await device.replicator.expire("b", 3600)
    assert await unsynced(device) == {"new", "a", "b"}
    assert await unsynced(device, "n") == {"new"}
    device = await offline_again(cluster)
    assert await unsynced(device) == {"new", "a", "b"}

    cluster.network.heal()
    await device.sync()
    assert not await device.unsynced()


@in_virtual_time
async def test_a_token_is_confirmed_only_after_a_member_holds_it(cluster):
    _, device = await pair(cluster, "a")
    cluster.part(["device"], ["hub"])
    token = await device.replicator.update("a", ORSet, lambda value: value.add(2))
    assert (await device.confirmed())[token.log_id] == token.number - 1
    cluster.network.heal()
    await device.sync()
    assert (await device.confirmed())[token.log_id] == token.number


@pytest.mark.slow
@in_virtual_time
async def test_a_restored_hub_takes_its_confirmations_back_also_for_a_forgotten_key(cluster, monkeypatch):
    _, device = await pair(cluster, "kept", "deleted")
    backup = copy_of(cluster.stores["hub"])
    await write(device, "lost")
    await device.replicator.delete("deleted")
    await device.sync()
    await anyio.sleep(60)
    assert await cluster.stores["device"].load_state("deleted") is None

    await restore_hub(cluster, backup)
    refuse_entries(monkeypatch, cluster.stores["hub"])
    with pytest.raises(QuorumTimeoutError, match="hub"):
        await device.sync()
    assert await unsynced(await offline_again(cluster, is_killed=True)) == {"lost", "deleted"}


@in_virtual_time
async def test_changes_that_have_left_the_log_are_found_among_the_states(cluster, monkeypatch):
    monkeypatch.setattr(node_module, "KeyMachinery", partial(KeyMachinery, log_kept_bytes=0))
    device = await cluster.start("device")
    await write(device, "a", "b")
    await anyio.sleep(10)
    await device.replicator.checkpoint()
    assert cluster.stores["device"].floor
    state = await device.unsynced()
    assert (state.keys, state.is_complete) == ({"a", "b"}, False)
    assert await device.unsynced("other")

    await cluster.start("hub", "device")
    await device.sync()
    assert not await device.unsynced()


@in_virtual_time
async def test_a_removed_member_confirms_nothing(cluster):
    hub, device = await pair(cluster, "a")
    await write(hub, "of the hub")
    await device.sync()
    await cluster.stop("hub")
    await device.remove("hub")
    assert await unsynced(device) == {"a", "of the hub"}
    assert await unsynced(await offline_again(cluster, is_killed=True)) == {"a", "of the hub"}


@pytest.mark.slow
@in_virtual_time
async def test_writes_under_a_former_id_stay_unsynced_although_that_id_is_a_member(cluster):
    _, device = await pair(cluster, "a")
    cluster.part(["device"], ["hub"])
    await write(device, "b")
    await cluster.stop("device")
    with pytest.MonkeyPatch.context() as patch:
        refuse_entries(patch, cluster.stores["hub"])
        renamed = await cluster.start("renamed", "hub", journal_of="device")
        await anyio.sleep(5)
        assert "device" in [member.replica_id for member in await renamed.members()]
        assert await unsynced(renamed) == {"b"}
    await renamed.sync()
    assert not await renamed.unsynced()


@pytest.mark.slow
@pytest.mark.parametrize("lost", [1, 2, 3])
@in_virtual_time
async def test_the_other_branch_of_a_forked_log_confirms_nothing(cluster, monkeypatch, lost):
    _, device = await pair(cluster, "common")
    image = copy_of(cluster.stores["device"])
    await write(device, *[f"lost {number}" for number in range(lost)])
    await device.sync()
    await cluster.stop("device")

    async def with_the_mark_of_the_image(store, *_):
        return store.log_id

    monkeypatch.setattr(node_module, "begin_log", with_the_mark_of_the_image)
    cluster.stores["device"] = image
    cluster.part(["device"], ["hub"])
    device = await cluster.start("device", "hub")
    await write(device, "x", "y")
    cluster.network.heal()
    with pytest.raises(QuorumTimeoutError, match="forked"):
        await device.sync()
    assert await unsynced(device) >= {"x", "y"}
    assert await unsynced(await offline_again(cluster)) >= {"x", "y"}


@pytest.mark.slow
@in_virtual_time
async def test_a_restored_device_counts_the_writes_that_it_gets_back_as_synced(cluster):
    _, device = await pair(cluster, "a")
    backup = copy_of(cluster.stores["device"])
    await write(device, "b")
    await device.sync()
    await cluster.stop("device")
    cluster.stores["device"] = backup
    device = await cluster.start("device", "hub")
    await anyio.sleep(5)
    device = await offline_again(cluster, is_killed=True)
    assert await device.replicator.find("b") is not None
    assert not await device.unsynced()


@pytest.mark.slow
@in_virtual_time
async def test_many_confirmations_share_a_commit_and_an_idle_node_stores_none(cluster, monkeypatch):
    hub, device = await pair(cluster, "a")
    stored = watch_facts(monkeypatch, cluster.stores["device"], [])
    for number in range(50):
        await device.replicator.update("a", ORSet, lambda value, number=number: value.add(number), replicas=2)
    await anyio.sleep(5)
    assert len(stored) == 1
    await write(hub, "of the hub")
    await anyio.sleep(100)
    assert len(stored) == 1


@pytest.mark.slow
@in_virtual_time
async def test_a_full_disk_ends_nothing_and_the_confirmations_are_stored_later(cluster, monkeypatch, caplog):
    _, device = await pair(cluster, "a")
    errors = [StorageFullError("the disk is full")]
    watch_facts(monkeypatch, cluster.stores["device"], errors)
    await write(device, "b")
    await device.sync()
    await anyio.sleep(3 * RETRY_SECONDS)
    assert not await device.unsynced()
    assert caplog.text.count("have confirmed is not stored") == 1
    errors.clear()
    await anyio.sleep(2 * RETRY_SECONDS)
    assert not await (await offline_again(cluster, is_killed=True)).unsynced()


@dataclass(frozen=True)
class Enrolled:
    person: str
    name: Annotated[str, Personal("person")]


@pytest.mark.slow
@in_virtual_time
async def test_a_confirmed_event_is_not_synced_while_its_encryption_key_has_to_be_sent(cluster):
    device = await cluster.start("device", keys=True)
    await device.journal.replicated_event_stream("people", Enrolled, replica_id="device", follows="observed").persist(
        Enrolled("1", "Ana")
    )
    with pytest.MonkeyPatch.context() as patch:
        refuse_entries(patch, cluster.stores["device"])  # so the hub's request for keys does not arrive
        await cluster.start("hub", "device", keys=True)
        await anyio.sleep(10)
        assert (await device.unsynced()).events == {"calliope:keys": []}
    await device.sync()
    assert not await device.unsynced()


async def enrol(node, person):
    stream = node.journal.replicated_event_stream("people", Enrolled, replica_id=node.replica_id, follows="journal")
    await stream.persist(Enrolled(person, "Ana"))
    await node.sync()


ONLY_KEYS = {"calliope:keys": []}


@pytest.mark.slow
@in_virtual_time
async def test_an_encryption_key_is_unsynced_while_no_other_member_has_a_store_of_keys(cluster):
    await cluster.start("hub")
    first = await cluster.start("first", "hub", keys=True)
    await enrol(first, "1")
    assert (await first.unsynced()).events == ONLY_KEYS
    assert not await first.unsynced("people")
    second = await cluster.start("second", "hub", keys=True)
    await anyio.sleep(30)
    assert not await first.unsynced()
    assert not await second.unsynced()
    await first.leave()
    await anyio.sleep(30)
    assert (await second.unsynced()).events == ONLY_KEYS
    await second.journal.forget("1")
    await anyio.sleep(30)
    assert not await second.unsynced()


@pytest.mark.slow
@in_virtual_time
async def test_an_encryption_key_is_unsynced_while_an_erasure_has_ended_the_receiver_of_the_other_member(cluster):
    await cluster.start("hub")
    device, _ = [await cluster.start(name, "hub", keys=True) for name in ("device", "other")]
    await anyio.sleep(30)
    await enrol(device, "1")
    cluster.part(["other"], ["hub", "device"])
    await device.journal.forget("1")
    await enrol(device, "2")
    await anyio.sleep(30)
    assert (await device.unsynced()).events == ONLY_KEYS
    cluster.network.heal()
    await anyio.sleep(60)
    assert not await device.unsynced()


@pytest.mark.slow
@in_virtual_time
async def test_sync_returns_at_once_before_anything_was_written(cluster):
    await cluster.start("hub")
    device = await cluster.start("device", "hub")
    began = anyio.current_time()
    await device.sync()
    assert anyio.current_time() - began < 1


@in_virtual_time
async def test_sync_fetches_too(cluster):
    hub = await cluster.start("hub")
    await write(hub, "a")
    device = await cluster.start("device", "hub")
    await device.sync()
    assert await device.replicator.keys().run_collect() == ["a"]


@pytest.mark.parametrize(("timeout", "seconds"), [(None, PATIENCE_SECONDS), (2, 2), (100, 100)])
@in_virtual_time
async def test_sync_without_a_connection_says_so(cluster, timeout, seconds):
    await pair(cluster, "a")
    device = await offline_again(cluster)
    began = anyio.current_time()
    with pytest.raises(QuorumTimeoutError, match="hub is not connected"):
        await device.sync(timeout)
    assert anyio.current_time() - began == pytest.approx(seconds, abs=1)


@pytest.mark.slow
@in_virtual_time
async def test_sync_with_a_full_disk_here_says_that_this_replica_lacks_entries(cluster, monkeypatch):
    hub, device = await pair(cluster, "a")
    refuse_entries(monkeypatch, cluster.stores["device"])
    await write(hub, "b")
    began = anyio.current_time()
    with pytest.raises(QuorumTimeoutError, match="this replica is catching up"):
        await device.sync()
    assert anyio.current_time() - began < 2 * PATIENCE_SECONDS


@pytest.mark.slow
@in_virtual_time
async def test_a_stored_sample_of_confirmations_is_read(cluster):
    _, device = await pair(cluster, "a")
    await write(device, "b")
    await device.sync()
    await cluster.stop("device", "hub")
    store = cluster.stores["device"] = copy_of(cluster.stores["device"])
    sample = json.loads(SAMPLE.read_text())
    await store.remember(CONFIRMED, bytes.fromhex(sample[CONFIRMED]).replace(b"device~00000000", store.log_id.encode()))
    assert await unsynced(await cluster.start("device")) == {"b"}


@in_virtual_time
async def test_the_entries_of_a_member_cannot_be_compared_with_the_version_of_a_value(cluster):
    _, device = await pair(cluster, "a", "b")
    cluster.part(["device"], ["hub"])
    token = await device.replicator.update("unsent", ORSet, lambda value: value.add(1))
    value = await device.replicator.get("unsent", ORSet)
    ours, hub = await device.members()
    for entries in (hub.vector, await device.confirmed(), ours.vector):
        for method in ("descends", "compare", "concurrent", "beyond", "merge", "meet"):
            for one, other in ((entries, value.version), (value.version, entries)):
                with pytest.raises(TypeError, match="counts the entries of replica logs"):
                    getattr(one, method)(other)
    for call in (value.tidy, value.stabilize):
        with pytest.raises(TypeError, match="counts the entries of replica logs"):
            call(hub.vector)
    with pytest.raises(TypeError, match="counts the entries of replica logs"):
        await device.replicator.get_past("a", ORSet, hub.vector)

    written = VersionVector({token.log_id: token.number})
    assert (ours.vector, hash(ours.vector)) == (written, hash(written))
    assert written.descends(hub.vector)
    assert not hub.vector.descends(written)
    assert ours.vector.descends(device.replicator.stable())
    assert hub.vector.descends(ORSet("empty").version)


@in_virtual_time
async def test_sync_of_a_removed_replica_says_so(cluster):
    hub, device = await pair(cluster, "a")
    await hub.remove("device")
    with pytest.raises(ReplicaRemovedError):
        await device.sync()


@pytest.mark.slow
@pytest.mark.parametrize("writer", ["hub", "device"])
@in_virtual_time
async def test_sync_waits_for_a_slow_link_unless_it_has_a_timeout(cluster, monkeypatch, writer):
    _, device = await pair(cluster, "a")
    send = MemoryConnection.send

    async def slowly(self, message):
        await anyio.sleep(len(message) / 1_000)
        await send(self, message)

    monkeypatch.setattr(MemoryConnection, "send", slowly)
    await write(cluster.nodes[writer], "b", "c", element=Random(1).randbytes(60_000))
    with pytest.raises(QuorumTimeoutError):
        await device.sync(timeout=20)
    began = anyio.current_time()
    await device.sync()
    assert anyio.current_time() - began > 4 * PATIENCE_SECONDS
    assert cluster.stores["hub"].vector == cluster.stores["device"].vector


@pytest.mark.slow
@in_virtual_time
async def test_a_change_of_another_member_that_arrives_during_the_call_is_not_unsynced(cluster, monkeypatch):
    hub, device = await pair(cluster, "synced")
    read_log = WholeLog.read_log

    async def after_an_arrival(self, **options):
        monkeypatch.setattr(WholeLog, "read_log", read_log)
        await write(hub, "of the hub")
        await hub.wait_until_held(2)
        return await read_log(self, **options)

    monkeypatch.setattr(WholeLog, "read_log", after_an_arrival)

    assert await unsynced(device) == set()
    assert (await device.replicator.get("of the hub", ORSet)).value == {1}
