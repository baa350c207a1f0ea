"""Forgetting destroys nothing when types are unknown, saves fail, states are invalid or peers make mistakes."""

from contextlib import suppress

import pytest

from calliope.errors import StorageError
from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import Item, Versioned, log_entry
from crdts import GCounter, MalformedOperationError, ORSet
from crdts.across_types.forgetting import Ending
from replication.keys.states.endings import forgetting
from replication.keys.states.key_state import KeyState
from tests.unit.replication.keys.forgetting import add, cluster, export, settle, take, value
from tests.unit.replication.keys.replicators import send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def blind(monkeypatch):
    """The names of replicas that know no type."""
    names = set()
    typed, load = KeyState.typed, KeyState._load_type

    def is_blind(state):
        return state.log_id.partition("~")[0] in names

    def typed_unless_blind(state, name):
        if is_blind(state):
            raise MalformedOperationError("unknown type")
        return typed(state, name)

    def load_unless_blind(state, part):
        if is_blind(state):
            state.opaque[part.type_name] = part
        else:
            load(state, part)

    monkeypatch.setattr(KeyState, "typed", typed_unless_blind)
    monkeypatch.setattr(KeyState, "_load_type", load_unless_blind)
    return names


async def forget_one(replica, key="gone"):
    await add(replica, key, 0)
    await replica.replicator.delete(key)
    await settle(replica)
    assert (await replica.replicator._keys.look(key)).is_empty


async def upgrade(replica, blind):
    await replica.replicator.checkpoint()
    await replica.stop()
    blind.clear()
    await replica.start(new_log=False)


async def test_a_state_that_is_left_out_destroys_nothing_elsewhere():
    async with cluster("ab") as (a, b):
        await forget_one(a)
        await add(a, "k", 1)
        cut, states = await export(a)
        await take(b, cut, [s if s.key != "k" else StoredState("k", s.type_name, b"bad") for s in states])
        await add(a, "k", 2)
        await send(a.store, b.store)
        await settle(b)
        await send(b.store, a.store)
        assert await value(a, "k") == {1, 2}


async def test_a_change_that_goes_on_after_an_ending_stays_unread(blind):
    blind.add("u")
    async with cluster("abu") as (a, b, u):
        await add(a, "k", 0)
        await send(a.store, b.store)
        await a.replicator.delete("k")
        await settle(a)
        await b.replicator.update("k", ORSet, lambda s: (s.add(1), s.clear(), s.add(2)))
        await send(b.store, a.store)
        await send(a.store, b.store)
        await settle(b)
        await send(b.store, u.store)
        await upgrade(u, blind)
        assert await value(b, "k") == {2}
        assert await value(u, "k") == {2}


async def test_an_unknown_type_with_two_writers_leaves_nothing(blind):
    blind.add("u")
    async with cluster("abu") as (a, b, u):
        await add(b, "k", 0)
        await send(b.store, a.store)
        await a.replicator.delete("k")
        await settle(a)
        await add(b, "k", 1)
        await send(b.store, a.store)
        await settle(a)
        await a.replicator.delete("k")
        await settle(a)
        await add(a, "k", 5)
        await a.replicator.delete("k")
        await send(a.store, b.store)
        await settle(b)
        await send(b.store, a.store)
        await settle(a)
        await send(a.store, u.store)
        assert await a.replicator.keys().run_collect() == []
        assert await u.replicator.keys().run_collect() == []


async def test_an_unsure_save_during_a_takeover():
    async with cluster("ab") as (a, b):
        await add(a, "k", 1)
        await send(a.store, b.store)
        await b.replicator.checkpoint()
        assert await value(b, "k") == {1}
        await a.replicator.delete("k")
        await settle(a)
        cut, states = await export(a)
        b.snapshot_cut = cut
        await b.replicator._machinery.merge_states(states)
        save = b.store.save_states

        async def unsure(*args, **options):
            await save(*args, **options)
            raise StorageError("unsure")

        b.store.save_states = unsure
        with pytest.raises(StorageError):
            await b.replicator._machinery.install(cut)
        b.store.save_states = save
        await b.replicator._machinery.install(cut)
        b.snapshot_cut = None
        assert await value(b, "k") == set()


async def test_forgetting_while_a_merge_is_saved():
    async with cluster("ab") as (a, b):
        await forget_one(a)
        await add(a, "k", 1)
        await send(a.store, b.store)
        cut, states = await export(b)
        await a.replicator.delete("k")
        await a.replicator.checkpoint()
        save = a.store.save_states

        async def slow(saved, **options):
            if any(s.key == "k" for s in saved):
                a.store.save_states = save
                await a.clock.advance(2)
            await save(saved, **options)

        a.store.save_states = slow
        await take(a, cut, states)
        await settle(a)
        assert await value(a, "k") == set()


def change(counter, metadata, payload=None, observed=None, type_name="ORSet"):
    if payload is None:
        payload = (GCounter("p~01").increment(1) if type_name == "GCounter" else ORSet("p~01").add(9)).payload
    return Versioned("k", "p~01", counter, observed or {}, 1, None, (), metadata, (Item(type_name, 1, payload),))


def forgets(endings, type_name="ORSet"):
    return forgetting("p~01", 1, type_name, {"p~01": Ending(1), **endings}).payload


BAD = {
    "own counter 2**53": change(1, {"forgets": True}, forgets({"a~01": Ending(2**53)})),
    "own total 2**120-1": change(1, {"forgets": True}, forgets({"a~01": Ending(1, (2**120 - 1,))})),
    "counter 2**60": change(2**60, {}),
    "resumes at 1": change(1, {"resumes": True}),
    "anew at 1": change(1, {"anew": True}),
    "anew at 2**60": change(2**60, {"anew": True}),
    "anew at 0": change(0, {"anew": True}),
    "anew at 2**63": change(2**63 + 5, {"anew": True}),
    "forgets at 0": change(0, {"forgets": True}, forgets({})),
    "forgets at -1": change(-1, {"forgets": True}, forgets({})),
    "forgets at 2**63": change(2**63 + 5, {"forgets": True}, forgets({})),
    "forgets odd writer": change(1, {"forgets": True}, forgets({"x": Ending(1)})),
    "totals str": change(5, {"totals": "x"}, type_name="GCounter"),
    "totals many": change(5, {"totals": [1, 2, 3]}, type_name="GCounter"),
    "totals max": change(5, {"anew": True, "totals": [(2**120 - 1).to_bytes(16, "big")]}, type_name="GCounter"),
    "observed 2**60": change(1, {}, observed={"x~01": 2**60}),
    "observed own": change(1, {}, observed={"a~01": 7}),
    "observed odd": change(1, {}, observed={"": 7}),
}


@pytest.mark.parametrize("name", BAD)
async def test_a_peers_mistake_harms_no_local_caller(name):
    async with cluster("a") as (a,):
        await forget_one(a)
        await a.store.receive([log_entry("p~01", 1, "operations", [BAD[name]])])
        await a.replicator.find("k")
        await settle(a)
        with suppress(MalformedOperationError):
            await a.replicator.delete("k")
        await settle(a)
        for key in "xy":
            await a.replicator.update(key, GCounter, lambda c: c.increment(2))
            assert (await a.replicator.get(key, GCounter)).value == 2
            await a.replicator.delete(key)
            await settle(a)


async def test_an_unread_clear_keeps_its_effect_on_other_writers(blind):
    blind.add("u")
    async with cluster("abcu") as (a, b, c, u):
        await add(c, "k", 1)
        await send(c.store, b.store)
        await b.replicator.delete("k")
        await add(b, "k", 2)
        await add(a, "k", 0)
        await a.replicator.delete("k")
        await settle(a)
        await send(a.store, b.store)
        await settle(b)
        await send(b.store, u.store)
        await upgrade(u, blind)
        assert await value(u, "k") == await value(b, "k") == {2}


async def test_another_forgetting_does_not_cancel_a_repetition():
    async with cluster("acd") as (a, c, d):
        await add(a, "k", 1)
        await send(a.store, c.store)
        await c.replicator.delete("k")
        await settle(c)
        await add(d, "k", 0)
        await d.replicator.delete("k")
        await settle(d)
        await add(a, "k", 2)
        await take(a, *await export(c))
        await send(a.store, c.store)
        await send(d.store, c.store)
        await settle(c)
        await send(c.store, a.store)
        await settle(a)
        await send(a.store, c.store)
        assert await value(a, "k") == await value(c, "k") == {2}
