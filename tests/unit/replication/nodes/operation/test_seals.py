"""A leaving log seals itself, so its deleted keys leave nothing. The seal never stands in the way of the leave."""

import gzip
import logging
from functools import partial

import anyio
import pytest

from calliope import StorageError, StorageFullError
from crdts import GCounter, ORSet
from replication import HandoverError, Node, Settings
from replication.keys.key_space import KeySpace
from replication.keys.machinery import KeyMachinery
from replication.keys.names import SEALS
from replication.transports.memory import MemoryNetwork
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import emails, people
from tests.unit.replication.nodes.operation.clusters import add, elements, in_virtual_time, removed, stored_keys


@pytest.fixture
def virtual_wall_clock(monkeypatch):
    replicator = partial(KeyMachinery, wall_clock=lambda: int(anyio.current_time() * 1e6))
    monkeypatch.setattr("replication.node.KeyMachinery", replicator)


async def records_after_upkeep(*nodes):
    for _ in range(4):
        await anyio.sleep(3)
        found = [key for node in nodes for key in await stored_keys(node, "set")]
    return found


def hinder(node, method, *, seconds=0.0, error=None):
    """Make a method of a node's store slow, or let it fail."""
    call = getattr(node.journal.store, method)

    async def hindered(*arguments, **options):
        await anyio.sleep(seconds)
        if error is not None:
            raise error("there is no room left")
        return await call(*arguments, **options)

    setattr(node.journal.store, method, hindered)


@pytest.mark.slow
@in_virtual_time
async def test_a_key_that_expires_after_its_writer_has_left_leaves_nothing(cluster, virtual_wall_clock):
    a, b, c = await cluster.form("abc")
    await c.replicator.expire("set", 5)
    await c.leave()
    assert await a.replicator.keys().run_collect() == ["set"]
    await anyio.sleep(80)
    assert await records_after_upkeep(a, b) == []


@pytest.mark.parametrize("deleter", "ac")
@in_virtual_time
async def test_a_key_that_is_deleted_just_before_the_leave_leaves_nothing(cluster, deleter):
    a, b, c = await cluster.form("abc")
    await cluster.nodes[deleter].replicator.delete("set", replicas=3)
    for node in (a, b):
        await node.replicator.checkpoint()  # they look at the key before the seal exists
    await c.leave()
    assert await records_after_upkeep(a, b) == []
    await add(b, "again", "all")
    assert await elements(a) == {"again"}


@in_virtual_time
async def test_a_write_that_is_concurrent_with_the_forgetting_of_sealed_logs_stays(cluster):
    a, b, c = await cluster.form("abc")
    await cluster.stop("b")
    await a.remove("b")
    await c.replicator.delete("set")
    await c.leave()
    assert await records_after_upkeep(a) == []
    b = await cluster.start("b2", "a", journal_of="b")
    await add(b, "late", 2)
    await b.sync()
    assert await elements(a) == await elements(b) == {"late"}


@pytest.mark.slow
@pytest.mark.parametrize("writers", ["", "a", "ab"])
@pytest.mark.parametrize("crdt", [GCounter, ORSet])
@in_virtual_time
async def test_two_replicas_forget_a_key_concurrently_and_create_it_again(cluster, crdt, writers):
    async def write(name, replicas=1):
        change = GCounter.increment if crdt is GCounter else lambda names: names.add(name)
        await cluster.nodes[name].replicator.update("set2", crdt, change, replicas=replicas)

    async def append_after_the_cut(append, changes):
        cluster.part("a", "b")
        return await append(changes)

    a, b, c = await cluster.form("abc")
    await write("c", 3)
    await c.replicator.delete("set2", replicas=3)
    for store in (a.journal.store, b.journal.store):
        store.append_operations = partial(append_after_the_cut, store.append_operations)
    await c.leave()
    assert await records_after_upkeep(a, b) == ["set", "set"]
    for name in writers:
        await write(name)
    for store in (a.journal.store, b.journal.store):
        del store.append_operations
    assert not a.journal.store.vector[b.journal.store.log_id]
    cluster.network.heal()
    for node in (a, b):
        merged = await node.replicator.get("set2", crdt, replicas=2, timeout=60)
        assert merged.value == (len(writers) if crdt is GCounter else set(writers))
    await b.replicator.delete("set2")
    assert await records_after_upkeep(a, b) == ["set", "set"]


@in_virtual_time
async def test_a_removal_is_no_seal(cluster):
    a, _ = await cluster.form("ab")
    await cluster.stop("b")
    await a.remove("b")
    await a.replicator.delete("set")
    assert await records_after_upkeep(a) == ["set"]


@in_virtual_time
async def test_a_seal_from_an_unfinished_snapshot_does_not_count(cluster):
    a, b = await cluster.form("ab")
    await cluster.stop("a")
    c = await cluster.start("c", "b")
    await add(b, "second", 2)
    await b.leave()
    await cluster.stop("b")
    await c.replicator.checkpoint()
    a = await cluster.start("a")
    cluster.part("a", "c")
    await a.replicator._machinery.merge_states(await c.journal.store.states(prefix=SEALS, limit=1))
    await a.remove("b")
    await a.replicator.delete("set")
    assert await records_after_upkeep(a) == ["set"]


@in_virtual_time
async def test_no_operation_follows_the_seal(cluster):
    a, b = await cluster.form("ab")
    await b.replicator.delete("set")
    cluster.network.cut("b", "a", one_way=True)
    for node in (b, a):  # both are leaving, so both stay
        with pytest.raises(HandoverError):
            await node.leave(2)
    cluster.network.heal()
    store = b.journal.store
    await records_after_upkeep(b)
    await cluster.stop("b")
    entries = (await a.journal.store.read_log(have=a.journal.store.floor, after=0, bytes_max=2**20)).entries
    last = [entry for entry in entries if entry.log_id == store.log_id][-1]
    assert (last.number, last.changes[-1].stream_id) == (store.vector[store.log_id], SEALS + store.log_id)


@in_virtual_time
async def test_a_sealed_node_still_reports_expired_keys(cluster, virtual_wall_clock):
    _, b = await cluster.form("ab")
    await b.replicator.expire("set", 10)
    cluster.network.cut("b", "a", one_way=True)
    with pytest.raises(HandoverError):
        await b.leave(2)
    assert await stored_keys(b, SEALS)
    with anyio.fail_after(20):
        updates = await b.replicator.updates("set").take(2).run_collect()
    assert [update.is_deleted for update in updates] == [False, True]


@pytest.mark.slow
@in_virtual_time
async def test_a_node_with_personal_data_hands_over_its_keys_and_seals(cluster):
    a, b = await cluster.form("ab", keys=True)
    await people(b).persist(Registered("ada", ADA))
    await b.leave()
    await a.replicator.delete("set")
    assert (await emails(a, 1), await records_after_upkeep(a)) == ([ADA], [])


@pytest.mark.parametrize("fault", [{"error": StorageFullError}, {"error": StorageError}, {"seconds": 30}], ids=str)
@in_virtual_time
async def test_a_node_that_cannot_store_its_seal_leaves(cluster, fault):
    a, b = await cluster.form("ab")
    hinder(b, "append_operations", **fault)
    await b.leave()
    assert await removed(a) == {"b"}


@in_virtual_time
async def test_a_node_leaves_although_no_peer_can_store_its_seal(cluster):
    a, b, c = await cluster.form("abc")
    for node in (a, b):
        hinder(node, "receive", error=StorageFullError)
    await c.leave()
    for node in (a, b):
        del node.journal.store.receive
    await add(a, "later", "all")
    assert "later" in await b.replicator.get("set", ORSet, replicas="all")


@pytest.mark.slow
@pytest.mark.parametrize("pause", [0, 1, 10])
@in_virtual_time
async def test_a_second_node_leaves_although_no_peer_can_store_the_seal_of_the_first(cluster, pause):
    a, b, c = await cluster.form("abc")
    await add(b, "second", 3)
    receive = a.journal.store.receive
    hinder(a, "receive", error=StorageFullError)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(c.leave)
        await anyio.sleep(pause)
        await b.leave()
    a.journal.store.receive = receive
    assert await removed(a) == {"b", "c"}
    await a.replicator.update("set2", GCounter, GCounter.increment, replicas="all")
    await a.replicator.delete("set2")
    assert await records_after_upkeep(a) == ["set"]  # the lost seals do not hold back the stable version


@pytest.mark.slow
@in_virtual_time
async def test_a_second_node_must_hand_over_the_write_before_the_seal_of_the_first(cluster):
    a, b, c = await cluster.form("abc")
    hinder(a, "receive", error=StorageFullError)
    await add(c, "second", 2)
    await c.leave()
    with pytest.raises(HandoverError):
        await b.leave()


@pytest.mark.parametrize("slow", ["a", "b", "ab"])
@in_virtual_time
async def test_a_leave_with_a_seal_waits_for_two_commits_of_each_node(cluster, slow):
    cluster.settings = Settings(gossip_interval_seconds=30, suspect_after_seconds=100, dead_after_seconds=300)
    a, b = await cluster.form("ab")
    for name in slow:
        for method in ("append_operations", "receive", "remember"):
            hinder(cluster.nodes[name], method, seconds=1)
    began = anyio.current_time()
    await b.leave()
    assert anyio.current_time() - began < 2 * len(slow) + 0.5
    assert await stored_keys(a, SEALS)


@pytest.mark.slow
@pytest.mark.parametrize("leavers", ["a", "c", "bc"])
@in_virtual_time
async def test_nodes_that_are_slow_to_store_their_removal_cause_no_warning(cluster, caplog, leavers):
    cluster.settings = Settings(gossip_interval_seconds=0.1)
    await cluster.form("abc")
    async with anyio.create_task_group() as tasks:
        for name in leavers:
            hinder(cluster.nodes[name], "remember", seconds=1)
            tasks.start_soon(cluster.nodes[name].leave)
    await anyio.sleep(3)
    assert [record.message for record in caplog.records if record.levelno >= logging.WARNING] == []


@pytest.mark.parametrize("timeout", [0.1, 2])
@in_virtual_time
async def test_the_seal_waits_for_no_gossip_round(cluster, timeout):
    cluster.settings = Settings(gossip_interval_seconds=30, suspect_after_seconds=100, dead_after_seconds=300)
    a, b = await cluster.form("ab")
    hinder(b, "append_operations", seconds=0.2)
    await b.leave(timeout)
    assert len(await stored_keys(a, SEALS)) == (timeout > 1)


@in_virtual_time
async def test_a_leave_that_is_cancelled_during_the_seal_goes_on(cluster):
    a, b = await cluster.form("ab")
    hinder(b, "append_operations", seconds=1)
    with anyio.move_on_after(0.5):
        await b.leave()
    await anyio.sleep(5)
    assert await removed(a) == {"b"}


@in_virtual_time
async def test_a_node_that_is_sealing_takes_over_from_no_other(cluster):
    async def fail_to_leave(node):
        with pytest.raises(HandoverError):
            await node.leave()

    a, b = await cluster.form("ab")
    hinder(b, "append_operations", seconds=2)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(fail_to_leave, b)
        await anyio.sleep(0.1)
        await fail_to_leave(a)


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("has_mark_file", [False, True])
@pytest.mark.parametrize("is_connected", [False, True])
async def test_a_failed_leave_ends_the_log_only_after_a_seal(tmp_path, monkeypatch, is_connected, has_mark_file):
    def opened(name, *peers):
        options = {"transport": network.transport(name, address=name), "peers": peers}
        options["settings"] = Settings(suspect_after_seconds=100, dead_after_seconds=300)
        mark_file = tmp_path / f"{name}.mark" if has_mark_file else None
        return Node.open(tmp_path / f"{name}.db", replica_id=name, mark_file=mark_file, **options)

    monkeypatch.setattr("replication.operation.sealing.HURRIED_SECONDS", -60)
    monkeypatch.setattr("replication.operation.departure.LOOK_SECONDS", 60)
    async with MemoryNetwork() as network:
        async with opened("till", "office") as till:
            async with opened("office"):
                first = await till.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=60)
                if is_connected:
                    network.cut("till", "office", one_way=True)
                    with pytest.raises(HandoverError):
                        await till.leave(0.05)
            await until(lambda: is_connected or not till.peers)
            with pytest.raises(HandoverError):
                await till.leave(0.05)
        async with opened("till") as till:
            second = await till.replicator.update("n", GCounter, GCounter.increment)
    assert (second.log_id != first.log_id) == is_connected


@pytest.mark.anyio
@pytest.mark.slow
async def test_the_search_after_a_seal_builds_only_the_keys_that_can_be_forgotten(tmp_path, monkeypatch):
    def opened(name, url="memory://"):
        transport, settings = network.transport(name, address=name), Settings(gossip_interval_seconds=0.1)
        return Node.open(url, replica_id=name, transport=transport, peers=["a"], settings=settings)

    async def delete_two_keys(node):
        await node.replicator._machinery._upkeep.stop_writing()  # or it would forget them itself
        for key in (f"of/{node.replica_id}/1", f"of/{node.replica_id}/2"):
            await node.replicator.update(key, GCounter, GCounter.increment)
            await node.replicator.delete(key, replicas=2, timeout=60)

    async def only_the_killed_remain():
        return await stored_keys(a, "of/") == ["of/killed/1", "of/killed/2"]

    built, look = [], KeySpace.look
    monkeypatch.setattr("replication.operation.sealing.PATIENCE_SECONDS", 60)
    async with MemoryNetwork() as network:
        async with opened("a", tmp_path / "a.db") as a:
            async with opened("killed") as killed:
                await delete_two_keys(killed)
            await a.remove("killed")
        async with opened("leaver") as leaver:
            async with opened("a", tmp_path / "a.db") as a:
                await delete_two_keys(leaver)
                await a.replicator.checkpoint()
            async with opened("a", tmp_path / "a.db") as a:  # with an empty cache
                keys = a.replicator._keys
                monkeypatch.setattr(keys, "look", lambda key: built.append(key) or look(keys, key))
                await leaver.replicator.get("other", GCounter, replicas=2, timeout=60)
                await leaver.leave(240)
                await until(only_the_killed_remain, pause=0.1)
    assert {key for key in built if key.startswith("of/")} == {"of/leaver/1", "of/leaver/2"}


@pytest.mark.anyio
@pytest.mark.slow
@for_each_sample("seals-1.db.gz")
async def test_stored_seals_still_count(sample, tmp_path):
    async def are_forgotten():
        return not await stored_keys(node, "visits/")

    (tmp_path / "anna.db").write_bytes(gzip.decompress(sample.read_bytes()))
    async with Node.open(tmp_path / "anna.db", replica_id="anna") as node:
        keys = await node.replicator.keys().run_collect()
        assert keys == ["visits/ben", "visits/cleo"]
        for key in keys:
            await node.replicator.delete(key)
        await until(are_forgotten, pause=0.1)
