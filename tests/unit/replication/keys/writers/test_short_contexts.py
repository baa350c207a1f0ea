"""Operations stay small after reboots, and a log forgets only itself."""

import msgspec
import pytest

from calliope.stores.versioned import Item, Versioned, log_entry
from crdts import GCounter, ORSet, RWSet, Text
from crdts.across_types.forgetting import Ending
from replication.keys.states.typed_state import TypedState
from tests.unit.replication.keys.forgetting import add, cluster, export, settle, take, value
from tests.unit.replication.keys.replicators import send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def reboot(replica):
    await replica.stop()
    await replica.start()


async def stored(replica):
    await replica.replicator.checkpoint()
    return [state.key for state in await replica.store.states(limit=10)]


@pytest.mark.parametrize("is_by_snapshot", [False, True])
async def test_a_removal_that_names_one_log_removes_what_its_earlier_logs_added(is_by_snapshot):
    async with cluster("abc") as (a, b, c):
        for number in range(5):
            await add(a, "k", number)
            await reboot(a)
        await send(a.store, b.store)
        if is_by_snapshot:
            await take(c, *await export(a))
        await b.replicator.update("k", ORSet, lambda items: items.remove(0))
        [change] = b.store.commits[-1]
        assert change.observed == {"a~05": 1}
        assert len((await b.replicator._machinery.in_full(change)).observed) == 5
        await send(b.store, c.store)
        assert await value(c, "k") == {1, 2, 3, 4}
        version = (await b.replicator.get("k", ORSet)).version
        assert (await b.replicator.get_past("k", ORSet, version)).value == {1, 2, 3, 4}


async def test_a_removal_on_an_old_copy_has_not_seen_what_the_row_of_its_log_says():
    async with cluster("ab") as (earlier, later):
        later.name, later.logs = "a", iter([2])
        await reboot(later)
        old = await later.replicator.get("k", ORSet)
        await add(earlier, "k", "tea")
        await send(earlier.store, later.store)
        await add(later, "k", "jam")
        old.remove("tea")
        await later.replicator.update("k", old)
        await send(later.store, earlier.store)
        assert await value(earlier, "k") == await value(later, "k") == {"tea", "jam"}


async def test_a_key_without_rows_is_stored_in_the_first_format():
    async with cluster("a") as (a,):
        forms = []
        for _ in range(2):
            await add(a, "k", 1)
            await a.replicator.checkpoint()
            record = msgspec.msgpack.decode((await a.store.load_state("k")).body)
            forms.append((record[0], record[4:]))
            await reboot(a)
        assert forms == [(1, []), (2, [{"ORSet": {"a~02": [1, {"a~01": 1}]}}, False])]


@pytest.mark.parametrize("row", [None, 7, [1], {"a~01": "x"}, {"a~01": -1}, {"": 1}])
async def test_an_invalid_row_is_set_aside(row):
    async with cluster("a") as (a,):
        await add(a, "k", 1)
        item = Item("ORSet", 1, ORSet("p~01").add(9).payload)
        change = Versioned("k", "p~01", 1, {}, 1, None, (), {"row": row}, (item,))
        await a.store.receive([log_entry("p~01", 1, "operations", [change])])
        await a.replicator.checkpoint()
        await reboot(a)
        assert await value(a, "k") == {1}


async def test_a_deleted_key_keeps_its_ended_logs_and_the_log_that_cleared_them():
    async with cluster("a") as (a,):
        await add(a, "k", 1)
        await reboot(a)
        await a.replicator.delete("k")
        await settle(a)
        assert (await a.replicator.get("k", ORSet)).version.to_dict() == {"a~01": 1, "a~02": 1}
        assert await a.replicator.keys().run_collect() == []
        await a.replicator.update("k", GCounter, GCounter.increment)
        assert (await a.replicator.find("k")).value == 1


async def test_a_deleted_text_keeps_its_record():
    async with cluster("a") as (a,):
        await a.replicator.update("note", Text, lambda note: note.insert(0, "hello"))
        await add(a, "cart", 1)
        for key in ("note", "cart"):
            await a.replicator.delete(key)
        await settle(a)
        assert await stored(a) == ["note"]


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_a_late_addition_to_a_deleted_set_has_one_result_whether_the_key_is_forgotten_or_not(is_forgotten):
    async with cluster("ab") as (a, b):
        await b.replicator.update("k", RWSet, lambda items: items.add("late"))
        await a.replicator.update("k", RWSet, lambda items: items.remove("late"))
        await a.replicator.delete("k")
        if is_forgotten:
            await settle(a)
        assert await stored(a) == ([] if is_forgotten else ["k"])
        await send(b.store, a.store)
        assert (await a.replicator.get("k", RWSet)).value == {"late"}


def test_states_with_one_version_are_joined_if_the_writer_of_a_clear_is_forgotten():
    behind, ahead, clearing = TypedState(ORSet("a")), TypedState(ORSet("b")), ORSet("c")
    addition = ORSet("w").add("secret")
    for each in (behind, ahead, clearing):
        each.apply(addition)
    ahead.apply(clearing.clear())
    ahead.forget({"c": Ending(1)})
    assert behind.shown.version == ahead.shown.version
    behind.merge(ahead)
    assert (behind.shown.value, behind.is_listed) == (set(), False)
