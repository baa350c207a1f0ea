"""Replicas agree with one that did not hold a deletion when release 0.2.4 forgot its writes."""

import pytest

from calliope.errors import StorageFullError
from calliope.stores.replica_store import StoredState
from crdts import GCounter
from crdts.across_types.forgetting import Ending
from replication.keys.states.held_back import HeldBack
from replication.keys.states.old_forgetting import LateWriters
from tests.unit.replication.keys.forgetting import add, cluster, export, settle, take, value
from tests.unit.replication.keys.replicators import FaultyStore, send
from tests.unit.replication.keys.writers.old_forgetting import forget

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def restart(replica):
    await replica.stop()
    await replica.start(new_log=False)


async def exchange(a, b):
    for _ in range(3):
        await send(a.store, b.store)
        await settle(b)
        await send(b.store, a.store)
        await settle(a)


async def values(replica):
    return {name: each.value for name, each in (await replica.replicator.by_type("k")).items() if each.value}


async def test_a_damaged_state_of_another_key_brings_nothing_back_and_loses_nothing():
    async with cluster("ab") as (a, b):
        await add(b, "damaged", 1)
        await b.replicator.checkpoint()
        [whole] = await b.store.states(limit=10)
        await add(b, "damaged", 2)
        await add(b, "k", 1)
        await forget(a, b)
        await b.store.save_states([StoredState("damaged", "ORSet", b"bad")], checkpoint=None)
        await restart(b)
        cut, states = await export(a)
        await take(b, cut, [state for state in states if state.key != "damaged"])
        await add(b, "later", 1)
        await b.store.save_states([whole], checkpoint=None)
        await restart(b)
        assert [await value(b, key) for key in ("k", "damaged", "later")] == [set(), {1, 2}, {1}]


async def write_late(a, b):
    """Let a writer go on after the key was forgotten, and learn of that only from a snapshot."""
    await add(b, "k", 1)
    await forget(a, b)
    await add(b, "k", 2)
    await take(b, *await export(a))


async def test_a_late_writer_is_told_after_a_restart():
    async with cluster("ab") as (a, b):
        await write_late(a, b)
        await send(b.store, a.store)
        a.store.error = StorageFullError("full")
        await a.replicator.checkpoint()
        await restart(a)
        a.store.error = None
        await exchange(a, b)
        assert await value(a, "k") == await value(b, "k") == {2}
        before = a.store.vector
        await restart(a)
        await settle(a)
        assert a.store.vector == before


async def test_a_late_writer_is_told_after_a_failed_commit():
    async with cluster("ab") as (a, b):
        await write_late(a, b)
        await send(b.store, a.store)
        a.store.error = StorageFullError("full")
        await a.replicator.checkpoint()
        await settle(a)
        a.store.error = None
        await exchange(a, b)
        assert await value(a, "k") == await value(b, "k") == {2}


async def write_two_types(a, b, c):
    await add(b, "k", 1)
    await forget(a, b)
    await c.replicator.update("k", GCounter, GCounter.increment)
    await send(c.store, b.store)
    await b.replicator.update("k", GCounter, GCounter.increment)


@pytest.mark.parametrize("is_to_the_late_writer", [True, False])
async def test_a_writer_that_goes_on_in_another_type_loses_the_forgotten_one(is_to_the_late_writer):
    async with cluster("abc") as (a, b, c):
        await write_two_types(a, b, c)
        source, target = (a, b) if is_to_the_late_writer else (b, a)
        await take(target, *await export(source))
        await exchange(a, b)
        assert await values(a) == await values(b) == {"GCounter": 2}


def test_stored_facts_are_read():
    held_back, late = HeldBack(FaultyStore()), LateWriters(FaultyStore())
    held_back.recall(b"\x92\x81\xa4b~01\x03\x91\xa7damaged")
    late.recall(b"\x81\xa1k\x81\xa8GCounter\x81\xa4b~01\x92\x01\x07")
    asked = [("k", 3), ("k", 4), ("damaged", 3)]
    assert [held_back.is_stored(key, "b~01", number) for key, number in asked] == [True, False, False]
    assert late.untold == {"k": {"GCounter": {"b~01": Ending(1, (7,))}}}
