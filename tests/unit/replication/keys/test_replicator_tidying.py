"""What was removed from a key is forgotten once all replicas know of it, and nobody notices."""

import anyio
import pytest

from calliope.errors import StorageError
from crdts import RGA, LWWMap, ORMap, PNCounter, VersionVector
from crdts.causality.operation import action_of
from replication.keys.writes import tidying
from replication.keys.writes.tidying import ROUND_SECONDS, TURN_ROUNDS
from tests.unit.replication.keys.replicators import Peers, exchange, names, new_store, running, value_of

pytestmark = pytest.mark.anyio


def log_in_and_out(sessions):
    for number in range(20):
        sessions.assign(f"session {number}", "here")
        sessions.remove(f"session {number}")


def actions_of(replica):
    """Return the last action of each commit."""
    return [action_of(changes[-1].items[-1].payload) for changes in replica.store.commits]


async def state_of(replica, key="sessions"):
    await replica.replicator._keys.reach()
    return (await replica.replicator._keys.look(key)).current.shown


async def rounds(replica, count=1):
    for _ in range(count):
        await replica.clock.advance(ROUND_SECONDS)


async def test_removed_keys_of_a_map_are_forgotten():
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        await rounds(a)
        assert actions_of(a) == ["remove", "tidy"]
        assert (await state_of(a)).is_tidy
        assert await value_of(a, "sessions", LWWMap) == {}
        await a.replicator.checkpoint()
        await rounds(a, 3)
        assert actions_of(a) == ["remove", "tidy"]


async def test_nothing_is_forgotten_before_all_replicas_hold_it():
    a_store, b_store = await new_store("a~01"), await new_store("b~01")
    held = Peers(a_store, b_store)
    async with (
        running(a_store, agreement=held, tidied=lambda: held.stable) as a,
        running(b_store, agreement=held, tidied=lambda: held.stable) as b,
    ):
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        await rounds(a, 3)
        assert actions_of(a) == ["remove"]
        await exchange(a, b)
        await rounds(a)
        assert actions_of(a) == ["remove", "tidy"]
        await exchange(a, b)
        assert (await state_of(b)).is_tidy
        await b.replicator.checkpoint()
        assert b.store.commits == []


async def test_another_replica_forgets_what_the_first_writer_of_a_key_leaves():
    a_store, b_store = await new_store("a~01"), await new_store("b~01")
    async with running(a_store) as a, running(b_store, tidied=lambda: b_store.vector) as b:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await exchange(a, b)
        await b.replicator.checkpoint()
        await rounds(b, TURN_ROUNDS)
        assert actions_of(b) == []
        await rounds(b)
        assert actions_of(b) == ["tidy"]


async def test_what_was_removed_later_waits_for_its_turn():
    store = await new_store()
    held = []
    async with running(store, tidied=lambda: held[-1]) as a:
        await a.replicator.update("sessions", LWWMap, lambda sessions: sessions.remove("first"))
        held.append(store.vector)
        await a.replicator.checkpoint()
        await a.replicator.update("sessions", LWWMap, lambda sessions: sessions.remove("second"))
        await rounds(a)
        assert set((await state_of(a))._writes) == {"second"}


@pytest.mark.slow
async def test_readers_of_a_key_do_not_see_that_something_was_forgotten():
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        seen = []

        async def follow():
            async for update in a.replicator.updates("cart"):
                seen.append(update.value.value)

        async with anyio.create_task_group() as tasks:
            for _ in range(20):
                await a.replicator.update("cart", ORMap, lambda cart: cart.update("milk", PNCounter, increment))
            tasks.start_soon(follow)
            await anyio.wait_all_tasks_blocked()
            await a.replicator.checkpoint()
            await rounds(a)
            assert actions_of(a)[-1] == "tidy"
            assert seen == [{"milk": 20}]
            tasks.cancel_scope.cancel()


def increment(count):
    count.increment()


async def test_a_deleted_key_stays_deleted_when_something_in_it_is_forgotten_concurrently():
    a_store, b_store = await new_store("a~01"), await new_store("b~01")
    async with running(a_store, tidied=lambda: a_store.vector) as a, running(b_store) as b:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await exchange(a, b)
        await b.replicator.delete("sessions")
        await a.replicator.checkpoint()
        await rounds(a)
        assert actions_of(a)[-1] == "tidy"
        await exchange(a, b)
        assert await names(a) == await names(b) == []
        for replica in (a, b):
            await replica.replicator.checkpoint()
            replica.replicator._keys.cache.clear()
            assert await names(replica) == []


async def test_a_full_disk_only_delays_it():
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        store.error = StorageError("the disk is full")
        await rounds(a)
        store.error = None
        await a.replicator.update("sessions", LWWMap, lambda sessions: sessions.assign("new", "here"))
        await a.replicator.checkpoint()
        await rounds(a)
        assert actions_of(a)[-1] == "tidy"


async def test_keys_with_long_names_are_forgotten_in_parts():
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        for first in range(0, 200, 20):
            await a.replicator.update(
                "sessions",
                LWWMap,
                lambda sessions, first=first: [
                    sessions.remove(f"{number}" * 5000) for number in range(first + 1000, first + 1020)
                ],
            )
        await a.replicator.checkpoint()
        await rounds(a)
        assert actions_of(a)[-1] == "tidy"
        assert 0 < len((await state_of(a))._writes) < 200


async def test_only_so_many_keys_wait(monkeypatch):
    monkeypatch.setattr(tidying, "KEYS_MAX", 2)
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        for key in "xyz":
            await a.replicator.update(key, LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        await rounds(a)
        assert [(await state_of(a, key)).is_tidy for key in "xyz"] == [True, True, False]


async def test_keys_that_wait_for_an_absent_replica_cost_no_time(monkeypatch):
    store = await new_store()
    held = [VersionVector()]
    compared = []
    monkeypatch.setattr(tidying.Tidying, "_round", recorded(tidying.Tidying._round, compared))
    async with running(store, tidied=lambda: held[-1]) as a:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        await rounds(a, 5)
        assert compared == held
        held.append(store.vector)
        await rounds(a)
        assert actions_of(a) == ["remove", "tidy"]


def recorded(method, calls):
    async def record(self, held):
        calls.append(held)
        await method(self, held)

    return record


async def test_by_default_nothing_is_forgotten():
    async with running() as a:
        await a.replicator.update("sessions", LWWMap, log_in_and_out)
        await a.replicator.checkpoint()
        await rounds(a, 2)
        assert actions_of(a) == ["remove"]


def work_off_jobs(jobs):
    jobs.append("heading")
    for number in range(50):
        jobs.append(number)
        if len(jobs) > 3:
            jobs.delete(1)


async def test_a_queue_behind_an_old_item_shrinks():
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as a:
        await a.replicator.update("jobs", RGA, work_off_jobs)
        await a.replicator.checkpoint()
        await rounds(a)
        assert actions_of(a) == ["delete", "tidy"]
        assert len((await state_of(a, "jobs")).to_bytes()) < 100
        assert await value_of(a, "jobs", RGA) == ["heading", 48, 49]
