"""Runs that are too short for a checkpoint or a search still forget their deleted keys, and do little else."""

from contextlib import asynccontextmanager

import anyio
import pytest

from calliope import Journal
from crdts import GCounter, LWWMap, ORMap, ORSet, Text
from replication.keys import stored_keys
from replication.keys.search_cursor import SEARCH_CURSOR
from replication.keys.states.key_state import KeyState
from replication.keys.upkeep import LEFT_DELETIONS_MAX, LEFT_ENTRIES_MAX
from replication.keys.writes import forgetting, tidying
from tests.unit.replication.keys.forgetting import add, replica, rest, stored
from tests.unit.replication.keys.replicators import new_store, running, send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SCAN = stored_keys.StoredKeys.scan


@pytest.fixture(autouse=True)
def no_run_reads_all_names(monkeypatch):
    monkeypatch.setattr(stored_keys.StoredKeys, "scan", lambda *_: anyio.sleep_forever())


@asynccontextmanager
async def short_run(store, *members):
    async with replica(store, *members) as started:
        await started.replicator.find("anything")  # reads the log
        yield started
        await started.replicator._machinery.finish()


async def visit(store, *members, times=1):
    for _ in range(times):
        async with short_run(store, *members):
            pass


async def with_each(function, keys):
    """Call a function for all keys at once, so that they share a log entry."""
    async with anyio.create_task_group() as tasks:
        for key in keys:
            tasks.start_soon(function, key)


async def filled(count, log_id="a~01"):
    """Return a store whose checkpoint has some keys, and their names."""
    keys = [f"key {number:03}" for number in range(count)]
    async with running(log_id=log_id) as a:
        await with_each(lambda key: add(a, key, "x"), keys)
        await a.replicator.checkpoint()
    return a.store, keys


async def kept(store):
    async with running(store) as a:  # it never forgets
        await a.replicator.checkpoint()
        return await stored(a)


@pytest.mark.parametrize("word", ["clear", "tidy", "calliope:forget"])
async def test_a_word_in_a_value_causes_no_checkpoint_and_builds_no_state(word):
    store = await new_store()
    async with short_run(store) as a:
        await a.replicator.update("diary", LWWMap, lambda diary: diary.assign("today", word))
    store.state_loads = 0
    await visit(store)
    assert (store.checkpoint, store.state_loads) == (0, 1)  # only the key that the run asks for
    assert SEARCH_CURSOR not in await store.remembered()


async def test_a_key_that_was_cleared_and_filled_again_is_not_built():
    store = await new_store()
    async with short_run(store) as a:
        await a.replicator.update("cart", ORSet, lambda cart: (cart.add("tea"), cart.clear(), cart.add("milk")))
    store.state_loads = 0
    await visit(store)
    assert (store.checkpoint, store.state_loads) == (0, 1)


async def test_a_deletion_waits_in_the_log_until_all_members_hold_it():
    (store, keys), laptop = await filled(5), await new_store("b~01")
    before = store.checkpoint
    for key in keys:
        async with short_run(store, laptop) as a:
            await a.replicator.delete(key)
    await send(store, laptop)
    await visit(store, laptop)
    assert store.checkpoint == before
    assert await kept(store) == []


@pytest.mark.slow
async def test_forgotten_keys_take_no_place_of_later_deletions_and_cause_no_checkpoint():
    store, keys = await filled(2 * LEFT_DELETIONS_MAX)
    before = store.checkpoint
    for some in keys[:LEFT_DELETIONS_MAX], keys[LEFT_DELETIONS_MAX:]:
        async with short_run(store) as a:
            await with_each(a.replicator.delete, some)
        await visit(store)
    assert store.checkpoint == before
    assert await kept(store) == []


@pytest.mark.slow
async def test_many_keys_that_were_deleted_at_once_go_when_a_late_member_has_come():
    (store, keys), laptop = await filled(100), await new_store("b~01")
    async with short_run(store, laptop) as a:
        await with_each(a.replicator.delete, keys)
    await visit(store, laptop, times=3)
    await send(store, laptop)
    await visit(store, laptop)
    assert await kept(store) == []


async def test_keys_that_can_never_be_forgotten_do_not_hold_up_the_others():
    store, lasting = await filled(LEFT_DELETIONS_MAX + 1)
    await store.use_log("a~02")
    async with short_run(store) as a:
        await with_each(a.replicator.delete, lasting)
        await add(a, "own", "x")
        await a.replicator.delete("own")
    await visit(store)
    assert await kept(store) == lasting


async def test_the_log_of_a_deletion_follows_when_another_writer_has_forgotten_itself():
    (other, [key]), store = await filled(1, "b~01"), await new_store()
    await send(other, store)
    async with running(store) as a:
        await a.replicator.delete(key)
        await a.replicator.checkpoint()
    await send(store, other)
    await visit(other, store)
    await send(other, store)
    await visit(store, other)
    assert await kept(store) == []


async def write_until_a_checkpoint(store, *members):
    async with short_run(store, *members) as a:
        for _ in range(LEFT_ENTRIES_MAX):
            await a.replicator.update("visits", GCounter, GCounter.increment)
    await visit(store, *members)
    assert store.checkpoint == store.log_tail.position


@pytest.mark.parametrize(("page_keys", "finished_keys_max"), [(4, 100), (100, 2)])
async def test_short_runs_search_the_stored_keys_page_by_page(monkeypatch, page_keys, finished_keys_max):
    monkeypatch.setattr(forgetting, "PAGE_KEYS", page_keys)
    monkeypatch.setattr(tidying, "FINISHED_KEYS_MAX", finished_keys_max)
    (store, keys), laptop = await filled(12), await new_store("b~01")
    async with short_run(store, laptop) as a:
        await with_each(a.replicator.delete, keys[::2])
    await write_until_a_checkpoint(store, laptop)  # it stores the deleted keys, which still wait for the laptop
    await send(store, laptop)

    await visit(store, laptop)
    assert await kept(store) == [*keys[1:4:2], *keys[4:], "visits"]
    await visit(store, laptop, times=3)
    assert await kept(store) == [*keys[1::2], "visits"]
    assert SEARCH_CURSOR not in await store.remembered()


@pytest.mark.parametrize("fact", [b"\xff\xfe", b"zzz"])
async def test_a_wrong_cursor_only_delays_the_search(fact):
    store, keys = await filled(2)
    async with running(store) as a:
        await a.replicator.delete(keys[0])
        await a.replicator.checkpoint()
    await store.remember(SEARCH_CURSOR, fact)
    await write_until_a_checkpoint(store)
    await visit(store)
    assert await kept(store) == [keys[1], "visits"]


async def test_a_search_builds_no_record_that_waits_for_an_ended_log(tmp_path, monkeypatch):
    keys = [f"calliope:record:jobs/{number}" for number in range(3)]
    async with Journal.open(tmp_path / "journal.db") as journal:  # a store in memory reads no states ahead
        store = journal.store
        await store.use_log("a~01")
        async with running(store) as a:
            for key in keys:
                await a.replicator.update(key, ORMap, lambda job: job.update("notes", Text, lambda t: t.insert(0, "x")))
        await store.use_log("a~02")
        async with running(store) as a:
            await with_each(a.replicator.delete, keys)
            await a.replicator.checkpoint()
        await store.remember(SEARCH_CURSOR, b"")
        monkeypatch.setattr(KeyState, "load", lambda key, *_: pytest.fail(f"{key} was built"))
        await visit(store)
        assert SEARCH_CURSOR not in await store.remembered()


@pytest.mark.parametrize("keys_max", [2, 100])
async def test_a_long_run_closes_without_its_store_and_short_runs_forget_what_has_waited(monkeypatch, keys_max):
    monkeypatch.setattr(tidying, "KEYS_MAX", keys_max)
    (store, keys), laptop = await filled(5), await new_store("b~01")
    with monkeypatch.context() as patch:
        patch.setattr(stored_keys.StoredKeys, "scan", SCAN)
        for deleted in keys, []:  # the second run finds them by its search
            async with replica(store, laptop) as a:
                await with_each(a.replicator.delete, deleted)
                await rest(a)
                with monkeypatch.context() as closing:
                    for name in "remember", "states", "load_state", "save_states", "append_operations":
                        closing.setattr(store, name, lambda *_, name=name, **__: pytest.fail(f"{name} was called"))
                    await a.replicator._machinery.finish()
    monkeypatch.setattr(tidying, "KEYS_MAX", 100)
    await send(store, laptop)
    await visit(store, laptop)
    assert await kept(store) == []
