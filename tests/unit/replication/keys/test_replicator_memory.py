"""The memory of a replicator is bounded: operations that wait for a checkpoint, and the cache of keys."""

import gc

import anyio
import pytest

from crdts import GCounter, LWWMap, ORSet
from replication.keys.machinery import KeyMachinery
from replication.keys.replicator import Replicator
from tests.unit.replication.keys.replicators import (
    names,
    new_store,
    running,
    send,
    value_of,
)

pytestmark = pytest.mark.anyio


async def settle():
    await anyio.wait_all_tasks_blocked()


async def increment(replica, key="visits", n=1):
    await replica.replicator.update(key, GCounter, lambda visits: visits.increment(n))


def counters_in_memory():
    return sum(isinstance(each, GCounter) for each in gc.get_objects())


@pytest.mark.slow
async def test_operations_not_yet_in_a_state_take_bounded_memory():
    async with running(behind_bytes_max=20_000) as a:
        highest = 0
        for number in range(300):
            await increment(a, f"key-{number % 150}")
            highest = max(highest, a.replicator._keys.behind.byte_count)
        assert 20_000 < highest < 42_000
        assert a.store.checkpoint > 0
        assert [await value_of(a, f"key-{number}", GCounter) for number in (0, 77, 149)] == [2, 2, 2]


@pytest.mark.slow
async def test_more_entries_than_memory_holds_are_received():
    async with running(behind_bytes_max=20_000) as b:
        source = await new_store("a~01")
        async with running(source) as a:
            for number in range(300):
                await increment(a, f"key-{number % 150}")
        await send(source, b.store)
        assert await value_of(b, "key-149", GCounter) == 2
        assert b.replicator._keys.behind.byte_count < 42_000
        assert len(await names(b)) == 150


@pytest.mark.slow
@pytest.mark.parametrize(("count", "waits"), [(90, False), (300, True)])
async def test_a_start_reads_what_an_interrupted_checkpoint_has_left_without_waiting_for_one(count, waits):
    store = await new_store()
    async with running(store) as a:
        for number in range(count):
            await increment(a, f"key-{number}")
    replicator = Replicator(KeyMachinery(store, a.replicator._machinery.agreement, behind_bytes_max=20_000))
    assert len(await replicator.keys().run_collect()) == count
    assert (store.checkpoint > 0) == waits
    assert waits or replicator._keys.behind.byte_count > 60_000


@pytest.mark.slow
async def test_the_cache_is_bounded_by_number_and_by_bytes():
    async with running(cached_keys_max=5, cached_bytes_max=20_000) as a:
        for number in range(50):
            await increment(a, f"key-{number}")
            assert len(a.replicator._keys.cache) <= 5
        for number in range(5):
            await a.replicator.update(f"set-{number}", ORSet, lambda value: [value.add(n) for n in range(500)])
            await value_of(a, f"set-{number}", ORSet)
        assert len(a.replicator._keys.cache) < 5
        assert [await value_of(a, f"key-{number}", GCounter) for number in range(50)] == [1] * 50
        assert len(await value_of(a, "set-0", ORSet)) == 500


@pytest.mark.slow
async def test_keys_that_grow_through_remote_operations_are_counted_as_they_grow():
    async with running(cached_bytes_max=60_000) as a, running(log_id="b~01") as b:
        for number in range(5):
            await value_of(a, f"text-{number}", LWWMap)
            await b.replicator.update(f"text-{number}", LWWMap, lambda value: value.assign("text", "x" * 20_000))
        await send(b.store, a.store)
        await settle()
        assert a.replicator.cached_keys == 2
        assert [key.key for key in a.replicator._keys.cache] == ["text-3", "text-4"]
        assert await value_of(a, "text-0", LWWMap) == {"text": "x" * 20_000}


async def test_keys_that_are_dropped_leave_memory_at_once_and_do_not_wait_for_the_garbage_collector():
    async with running(cached_keys_max=5) as a:
        await increment(a, "key-0")
        gc.disable()
        try:
            before = counters_in_memory()
            for number in range(1, 51):
                await increment(a, f"key-{number}")
            assert counters_in_memory() - before == 2 * (5 - 1)  # two per key: the visible and the promised value
        finally:
            gc.enable()


@pytest.mark.slow
async def test_keys_in_use_stay_in_the_cache():
    async with running() as earlier:
        for key in "abc":
            await earlier.replicator.update(key, GCounter, GCounter.increment)
        await earlier.replicator.checkpoint()
    earlier.store.state_loads = 0
    async with running(earlier.store, cached_keys_max=2) as a:
        await anyio.wait_all_tasks_blocked()  # until it knows the stored keys, a read also looks for an expiry time
        for key in "abacaa":
            await value_of(a, key, GCounter)
        assert a.store.state_loads == 3


@pytest.mark.slow
async def test_a_key_with_updates_under_way_stays_in_the_cache():
    async with running(cached_keys_max=1) as a:
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(increment, a)
            await settle()
            for key in "abc":
                await value_of(a, key, GCounter)
            tasks.start_soon(increment, a)
            await settle()
            a.store.gate.set()
        assert await value_of(a, "visits", GCounter) == 2


@pytest.mark.slow
async def test_a_key_that_is_about_to_be_updated_stays_in_the_cache():
    async with running(cached_keys_max=1) as a:
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            for key in "abab":
                tasks.start_soon(increment, a, key)
                await settle()
            a.store.gate.set()
        assert [await value_of(a, key, GCounter) for key in "ab"] == [2, 2]
        assert a.replicator.cached_keys == 1


@pytest.mark.slow
async def test_keys_that_were_never_stored_are_not_looked_up_one_by_one():
    source = await new_store("a~01")
    async with running(source) as a:
        for number in range(100):
            await increment(a, f"key-{number}")
    async with running(log_id="b~01") as b:
        await send(source, b.store)
        await b.replicator.checkpoint()
        assert b.store.state_loads < 10
        await b.replicator.checkpoint()
        assert len(await b.store.states(limit=1_000)) == 100


async def test_callers_that_wait_for_the_same_page_of_the_log_read_it_once(monkeypatch):
    async def read_slowly(**options):
        starts.append(options["after"])
        await anyio.lowlevel.checkpoint()
        return await read_log(**options)

    async with running() as a, running(log_id="b~01") as b:
        for number in range(3):
            await increment(a, f"key-{number}")
        starts, read_log = [], b.store.read_log
        monkeypatch.setattr(b.store, "read_log", read_slowly)
        monkeypatch.setattr(type(b.store.log_tail), "covers", lambda *_: False)
        await send(a.store, b.store)
        async with anyio.create_task_group() as tasks:
            for _ in range(40):
                tasks.start_soon(value_of, b, "key-2", GCounter)
        assert (starts, await value_of(b, "key-2", GCounter)) == ([0], 1)
