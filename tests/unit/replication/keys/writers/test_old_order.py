"""A newcomer of 0.1.0 could log an operation before the operations that it had seen in a snapshot."""

import json
from pathlib import Path

import msgspec
import pytest

from calliope.stores.replica_store import StoredState
from crdts import Crdt, GCounter, ORSet, Text, VersionVector
from replication.keys.states.key_state import KeyState
from replication.keys.states.old_forgetting import NOTICE
from tests.unit.replication.keys.replicators import new_store, running, value_of, written

pytestmark = pytest.mark.anyio

A, B = "a~0000000a", "b~0000000b"

STORIES = [
    (ORSet, lambda items: items.add("milk"), lambda items: items.remove("milk")),
    (Text, lambda text: text.insert(0, "ad"), lambda text: text.insert(1, "bc")),
]


def cause_and_effect(crdt_type: type[Crdt], first, second):
    """Return an entry of A, an entry of B that has seen it, and the value after both."""
    a, b = crdt_type(A), crdt_type(B)
    cause = first(a)
    b.apply(cause)
    effect = second(b)
    return written("k", cause), written("k", effect), b.value


@pytest.mark.parametrize("story", STORIES)
@pytest.mark.parametrize("is_stored_between", [False, True])
async def test_an_old_operation_waits_for_its_causes(story, is_stored_between):
    cause, effect, value = cause_and_effect(*story)
    store = await new_store("c~01")
    await store.receive([effect])
    if is_stored_between:
        async with running(store) as c:
            await c.replicator.checkpoint()
    await store.receive([cause])
    async with running(store) as c:
        assert await value_of(c, "k", story[0]) == value


@pytest.mark.parametrize("story", STORIES)
async def test_an_operation_that_waited_in_an_old_state_goes_on_waiting(story):
    cause, effect, value = cause_and_effect(*story)
    store = await new_store("c~01")
    await store.receive([effect])
    body = msgspec.msgpack.encode([1, {B: 1}, [], effect.changes])
    await store.save_states([StoredState("k", story[0].type_name, body)], checkpoint=1)
    async with running(store) as c:
        await c.replicator.get("k", story[0])
        await store.receive([cause])
        assert await value_of(c, "k", story[0]) == value


@pytest.mark.parametrize("arrival", ["log", "stored state", "snapshot"])
async def test_missing_causes_are_forgotten_ones_once_0_2_4_has_given_notice(arrival):
    _, effect, _ = cause_and_effect(ORSet, lambda items: items.add("milk"), lambda items: items.add("tea"))
    notice = written(NOTICE, GCounter("d~0000000d").increment())
    store = await new_store("c~01")
    async with running(log_id="d~01") as d:
        await d.store.receive([notice])
        states = (await d.replicator._machinery.export_states("", 10**6)).states
    if arrival == "stored state":
        await store.save_states(states, checkpoint=0)
    await store.install_snapshot(VersionVector({A: 1}))
    await store.receive([effect])
    async with running(store) as c:
        await c.replicator.get("k", ORSet)
        if arrival == "log":
            await store.receive([notice])
        elif arrival == "snapshot":
            await c.replicator._machinery.merge_states(states)
        assert await value_of(c, "k", ORSet) == {"tea"}


def test_stored_records_keep_a_waiting_operation_and_a_clear():
    sample = json.loads((Path(__file__).parents[4] / "data/stored/key-records-2.json").read_text())
    waiting, cleared = (
        KeyState.load("k", "c~01", StoredState("k", "ORSet", bytes.fromhex(sample[name])))
        for name in ("waiting", "cleared")
    )
    assert cleared.current.clears == {A: 2}
    cause, _, value = cause_and_effect(*STORIES[0])
    waiting.apply(cause.changes[0], A, 1)
    assert (waiting.current.shown.value, [*waiting.unread]) == (value, [])
