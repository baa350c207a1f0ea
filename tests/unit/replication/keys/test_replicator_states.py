"""A replicator exports whole states for other replicas, and imports theirs."""

import anyio
import pytest

from calliope.stores.replica_store import StoredState
from crdts import GCounter, ORSet
from replication.errors import MalformedStateError
from replication.keys.states.key_state import KeyState
from tests.unit.replication.keys.replicators import (
    exchange,
    names,
    running,
    send,
    two_replicas,
    value_of,
    written,
)

pytestmark = pytest.mark.anyio


async def settle():
    await anyio.wait_all_tasks_blocked()


async def increment(replica, key="visits", n=1):
    await replica.replicator.update(key, GCounter, lambda visits: visits.increment(n))


@pytest.mark.slow
async def test_a_new_replica_receives_states():
    async with two_replicas() as (a, b):
        for number in range(30):
            await increment(a, f"key-{number:02}", n=number)
        await a.replicator.delete("key-07")
        await a.replicator.checkpoint()
        await increment(a, "key-03")
        await increment(a, "later")
        await increment(b, "key-04", n=100)
        cut = a.store.vector
        after, complete, pages = "", False, 0
        while not complete:
            states, after, complete = await a.replicator._machinery.export_states(after, 500)
            await b.replicator._machinery.merge_states(states)
            pages += 1
        await b.replicator._machinery.install(cut)
        assert pages > 3
        assert await names(b) == await names(a)
        assert (await value_of(b, "key-03", GCounter), await value_of(b, "key-04", GCounter)) == (4, 104)
        await exchange(a, b)
        assert await value_of(a, "key-04", GCounter) == 104
        assert "key-07" not in await names(b)
        store = b.store
    async with running(store) as again:
        assert await value_of(again, "key-29", GCounter) == 29


async def test_states_contain_what_came_after_the_last_checkpoint():
    async with running() as a:
        await increment(a)
        await a.replicator.checkpoint()
        await increment(a)
        states, after, complete = await a.replicator._machinery.export_states("", 10**6)
        assert ([state.key for state in states], after, complete) == (["visits"], "visits", True)
    async with running(log_id="b~01") as b:
        await b.replicator._machinery.merge_states(states)
        assert await value_of(b, "visits", GCounter) == 2


async def test_an_empty_export_is_one_empty_page():
    async with running() as a:
        assert tuple(await a.replicator._machinery.export_states("", 100)) == ([], "", True)


@pytest.mark.slow
async def test_followers_see_merged_states_and_updates_under_way_are_kept():
    async with two_replicas() as (a, b):
        await increment(a, n=5)
        states = (await a.replicator._machinery.export_states("", 10**6)).states
        b.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(increment, b)
            tasks.start_soon(b.replicator.wait_until, "visits", lambda visits: visits.value == 6)
            await settle()
            await b.replicator._machinery.merge_states(states)
            assert await value_of(b, "visits", GCounter) == 5
            b.store.gate.set()


async def test_operations_that_states_already_contain_are_ignored():
    async with two_replicas() as (a, b):
        await increment(a, n=5)
        await b.replicator._machinery.merge_states((await a.replicator._machinery.export_states("", 10**6)).states)
        await send(a.store, b.store)
        assert await value_of(b, "visits", GCounter) == 5
        assert b.replicator.quarantined == 0


@pytest.mark.parametrize(
    "bad",
    [
        StoredState("k", "GCounter", b""),
        StoredState("k", "GCounter", b"\xc1"),
        StoredState("k", "GCounter", b"\x94\x01\x80\x91\x94\xa8GCounter\xc4\x01\x00\xc0\xc0\x90"),
        StoredState("", "GCounter", b""),
        StoredState("a\0b", "GCounter", b""),
    ],
    ids=["empty", "garbage", "garbage inside", "no key", "bad key"],
)
async def test_a_malformed_state_refuses_the_whole_chunk(bad):
    async with two_replicas() as (a, b):
        await increment(a)
        good = (await a.replicator._machinery.export_states("", 10**6)).states
        with pytest.raises(MalformedStateError):
            await b.replicator._machinery.merge_states([*good, bad])
        assert await names(b) == []
        await increment(b)


async def test_unreadable_operations_survive_checkpoints_and_are_sent_to_others():
    async with two_replicas() as (a, b):
        source = ORSet("x~01")
        first, odd = source.add("milk"), source.add("bread")
        original, odd.type_name = odd.type_name, "NoSuchType"
        await a.store.receive([written("cart", first), written("cart", odd, number=2)])
        await a.replicator.checkpoint()
        await a.replicator.skip_unreadable("cart")
        a.replicator._keys.cache.clear()
        assert await value_of(a, "cart", ORSet) == {"milk"}
        await b.replicator._machinery.merge_states((await a.replicator._machinery.export_states("", 10**6)).states)
        assert await names(b) == ["cart"]
        (unread,) = (await b.replicator._keys.look("cart")).unread
        assert (unread.writer, unread.counter, unread.items[0].type_name) == ("x~01", 2, "NoSuchType")
        assert original == "ORSet"


async def test_checked_states_of_new_keys_are_stored_without_decoding_them_again(monkeypatch):
    async with two_replicas() as (a, b):
        for key in ("both", "deleted", "new", "read"):
            await increment(a, key)
        await a.replicator.delete("deleted")
        await increment(b, "both")
        states, _, _ = await a.replicator._machinery.export_states("", 10_000)
        loaded, load, save = [], KeyState.load, b.store.save_states

        async def save_after_a_read(*arguments, **named):
            assert await value_of(b, "read", GCounter) == 0
            await save(*arguments, **named)

        monkeypatch.setattr(KeyState, "load", lambda key, *rest: loaded.append(key) or load(key, *rest))
        monkeypatch.setattr(b.store, "save_states", save_after_a_read)
        await b.replicator._machinery.merge_states(states, are_checked=True)
        monkeypatch.undo()
        assert "new" not in loaded
        assert {key: await value_of(b, key, GCounter) for key in await names(b)} == {"both": 2, "new": 1, "read": 1}
