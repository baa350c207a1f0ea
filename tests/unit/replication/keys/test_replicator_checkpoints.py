"""Checkpoints, restarts, and deleting operations that all replicas hold."""

import anyio
import pytest
from anyio.lowlevel import checkpoint

from calliope.errors import StorageFullError
from calliope.stores.log_tail import LogTail
from crdts import RGA, GCounter, LWWMap, ORSet, VersionVector
from replication.keys.checkpoints import CHECKPOINT_IDLE_SECONDS, FEW_BYTES, FEW_ENTRIES, SKIPPED_SECONDS
from tests.unit.replication.keys.replicators import (
    EVERYTHING,
    NOTHING_SEEN,
    Peers,
    exchange,
    names,
    new_store,
    running,
    send,
    two_replicas,
    value_of,
)

pytestmark = pytest.mark.anyio


async def settle():
    await anyio.wait_all_tasks_blocked()


async def increment(replica, key="visits", n=1):
    await replica.replicator.update(key, GCounter, lambda visits: visits.increment(n))


async def turns_during(action):
    """Return how often another task can run during a call."""
    turns = 0

    async def take_turns():
        nonlocal turns
        while True:
            turns += 1
            await checkpoint()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(take_turns)
        await action()
        tasks.cancel_scope.cancel()
    return turns


async def log_of(store):
    return (await store.read_log(have=NOTHING_SEEN, after=0, bytes_max=EVERYTHING)).entries


async def test_a_restart_continues_with_the_log():
    store = await new_store()
    async with running(store) as a:
        await increment(a)
    async with running(store) as again:
        await increment(again)
        assert await value_of(again, "visits", GCounter) == 2


async def test_a_restart_continues_with_the_states_and_the_log_after_them():
    store = await new_store()
    async with running(store) as a:
        await increment(a)
        await a.replicator.checkpoint()
        await increment(a)
        await increment(a, "other")
    store._log.tail = LogTail(store.log_tail.position)  # what another process has written is not in the tail
    async with running(store) as again:
        assert store.checkpoint == 1
        await increment(again)
        assert await value_of(again, "visits", GCounter) == 3
        assert await value_of(again, "other", GCounter) == 1


async def test_states_are_stored_when_nothing_has_come_for_a_while():
    async with running() as a:
        await increment(a)
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS / 2)
        await increment(a)
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 0.9)
        assert a.store.checkpoint == 0
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 2)
        await settle()
        assert a.store.checkpoint == 2
        assert len(a.replicator._keys.behind) == 0
        assert await value_of(a, "visits", GCounter) == 2


@pytest.mark.parametrize("end", ["time", "entries", "bytes", "deletion"])
async def test_lone_writes_share_a_checkpoint(end):
    async with running() as a:
        for _ in range(3):
            await increment(a)
            await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 3)
            await settle()
        assert a.store.checkpoint == 1
        if end == "time":
            await a.clock.advance(SKIPPED_SECONDS)
        elif end == "entries":
            for _ in range(FEW_ENTRIES):
                await increment(a)
        elif end == "bytes":
            await a.replicator.update("notes", ORSet, lambda notes: notes.add(bytes(FEW_BYTES)))
        else:
            await a.replicator.delete("visits")
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 3)
        await settle()
        assert a.store.checkpoint == a.store.log_tail.position


async def large(replica):
    await replica.replicator.update("large", ORSet, lambda value: [value.add(n) for n in range(20_000)])
    await replica.replicator.checkpoint()


@pytest.mark.slow
async def test_a_large_state_is_not_written_again_for_a_small_change(monkeypatch):
    monkeypatch.setattr("replication.keys.checkpoints.FEW_ENTRIES", 0)
    async with running() as a:
        await large(a)
        before = (await a.store.load_state("large")).body
        checkpoint = a.store.checkpoint
        await increment(a)
        await a.replicator.update("large", ORSet, lambda value: value.add("news"))
        await increment(a)
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 2)
        await settle()
        assert (await a.store.load_state("large")).body == before
        assert (await a.store.load_state("visits")) is not None
        assert a.store.checkpoint == checkpoint + 1  # the next is the operation that the state lacks
        store = a.store
    async with running(store) as again:
        assert len(await value_of(again, "large", ORSet)) == 20_001
        assert await value_of(again, "visits", GCounter) == 2


@pytest.mark.slow
async def test_a_large_state_is_written_again_in_the_end():
    async with running() as a:
        await large(a)
        await a.replicator.update("large", ORSet, lambda value: value.add("news"))
        checkpoints = a.replicator._machinery._checkpoints
        for _ in range(8):
            await checkpoints.checkpoint()
            assert "large" in a.replicator._keys.behind
        await checkpoints.checkpoint()
        assert "large" not in a.replicator._keys.behind
        assert a.store.checkpoint == a.store.log_tail.position


async def test_a_checkpoint_that_finds_no_room_is_made_later(caplog):
    async with running() as a:
        await increment(a)
        save, a.store.save_states = a.store.save_states, _no_room
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 2)
        await settle()
        assert "no room" in caplog.text
        assert a.store.checkpoint == 0
        a.store.save_states = save
        await increment(a)
        await a.clock.advance(CHECKPOINT_IDLE_SECONDS * 2)
        await settle()
        assert a.store.checkpoint == 2


async def _no_room(states, *, checkpoint=None):
    raise StorageFullError("no room")


async def test_operations_that_arrive_during_a_checkpoint_are_kept_for_the_next():
    async with running() as a:
        await increment(a)
        save = a.store.save_states

        async def save_slowly(states, *, checkpoint=None):
            await increment(a)
            await save(states, checkpoint=checkpoint)

        a.store.save_states = save_slowly
        await a.replicator.checkpoint()
        a.store.save_states = save
        assert (a.store.checkpoint, len(a.replicator._keys.behind)) == (1, 1)
        a.replicator._keys.cache.clear()
        assert await value_of(a, "visits", GCounter) == 2


async def test_a_key_that_is_loaded_while_its_state_is_stored_lacks_nothing():
    async with running() as a:
        await increment(a)
        await a.replicator.checkpoint()
        await increment(a)
        a.replicator._keys.cache.clear()
        load = a.store.load_state

        async def load_slowly(key):
            stored = await load(key)
            a.store.load_state = load
            await a.replicator.checkpoint()
            return stored

        a.store.load_state = load_slowly
        assert await value_of(a, "visits", GCounter) == 2


async def test_operations_that_all_replicas_hold_are_forgotten_once_states_contain_them():
    stores = [await new_store(f"{name}~01") for name in "ab"]
    async with running(stores[0], agreement=Peers(*stores), log_kept_bytes=0) as a:
        for _ in range(3):
            await increment(a)
        await a.replicator.checkpoint()
        assert len(await log_of(a.store)) == 3
        await send(stores[0], stores[1])
        await increment(a)
        await a.replicator._machinery.compact()
        assert len(await log_of(a.store)) == 4  # the last stretch holds what is not stable yet
        await send(stores[0], stores[1])
        await a.replicator.checkpoint()
        assert await log_of(a.store) == []
        assert a.store.floor == VersionVector({"a~01": 4})
        assert await value_of(a, "visits", GCounter) == 4


async def test_the_newest_operations_stay_for_peers_that_are_a_little_behind():
    async with running(log_kept_bytes=10_000_000) as a:
        await increment(a)
        await a.replicator.checkpoint()
        assert len(await log_of(a.store)) == 1


async def test_log_entries_from_before_a_restart_are_deleted_too():
    store = await new_store()
    async with running(store) as a:
        await increment(a)
        await a.replicator.checkpoint()
    async with running(store, log_kept_bytes=100) as again:
        assert len(await log_of(store)) == 1
        await again.replicator.update("cart", ORSet, lambda cart: cart.add("x" * 200))
        await again.replicator.checkpoint()
        assert [entry.number for entry in await log_of(store)] == [2]
        assert await value_of(again, "visits", GCounter) == 1


async def test_states_are_folded_once_every_future_operation_will_have_seen_them():
    stores = {}

    def stable():
        return stores["a"].vector if "a" in stores else NOTHING_SEEN

    async with running(foldable=stable) as a:
        stores["a"] = a.store
        await a.replicator.update("text", RGA, lambda text: [text.append("x") for _ in range(50)])
        await a.replicator.update("text", RGA, lambda text: [text.delete(0) for _ in range(50)])
        held = await a.replicator.get("text", RGA)
        held.append("y")
        await a.replicator.checkpoint()
        folded = len((await a.store.load_state("text")).body)
        await a.replicator.update("text", held)
        assert await value_of(a, "text", RGA) == ["y"]
    async with running(log_id="b~01") as b:
        await b.replicator.update("text", RGA, lambda text: [text.append("x") for _ in range(50)])
        await b.replicator.update("text", RGA, lambda text: [text.delete(0) for _ in range(50)])
        await b.replicator.checkpoint()
        assert folded < len((await b.store.load_state("text")).body)


async def test_a_key_is_not_folded_while_one_of_its_operations_is_not_stable():
    async with two_replicas(foldable=lambda: VersionVector({"a~01": 1})) as (a, b):
        await a.replicator.update("last", LWWMap, lambda value: value.assign("k", 1))
        await b.replicator.update("last", LWWMap, lambda value: value.remove("k"))
        await exchange(a, b)
        await a.replicator.checkpoint()
        state = await a.replicator._keys.look("last")
        assert state.types["LWWMap"].shown.stable_version == NOTHING_SEEN


@pytest.mark.slow
async def test_importing_states_lets_other_tasks_run():
    async with running() as a, running(log_id="b~01") as b:
        for number in range(500):
            await increment(a, f"key-{number:03}")
        exported = await a.replicator._machinery.export_states("", EVERYTHING)
        assert len(exported.states) == 500
        assert await turns_during(lambda: b.replicator._machinery.merge_states(exported.states)) > 10
        await increment(b, "key-000")
        assert await value_of(b, "key-000", GCounter) == 2
        assert await names(b) == await names(a)


@pytest.mark.slow
async def test_storing_states_lets_other_tasks_run():
    async with running() as a:
        for number in range(500):
            await increment(a, f"key-{number:03}")
        assert await turns_during(a.replicator.checkpoint) > 5
        assert len(a.replicator._keys.behind) == 0
