"""A replica finds untidy keys that no caller reads or changes."""

import anyio
import pytest

from calliope.stores.replica_store import StoredState
from crdts import GCounter, LWWMap
from replication.keys.states.key_state import KeyState
from replication.keys.writes import tidying
from replication.keys.writes.sweeping import DELAY_SECONDS, ROUND_BYTES
from replication.keys.writes.tidying import ROUND_SECONDS
from tests.unit.replication.keys.replicators import new_store, running

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def log_out(sessions):
    sessions.remove("session")


async def leave_untidy(store, *keys):
    async with running(store) as replica:
        for key in keys:
            await replica.replicator.update(key, LWWMap, log_out)
        await replica.replicator.update("visits", GCounter, GCounter.increment)
        await replica.replicator.checkpoint()
    store.state_loads = 0


async def are_tidy(replica, *keys):
    await replica.replicator.checkpoint()
    return [KeyState.load(key, "reader", await replica.store.load_state(key)).is_tidy for key in keys]


async def test_keys_that_waited_at_a_restart_are_found_some_time_after_it():
    store = await new_store()
    await leave_untidy(store, "x", "y")
    await store.save_states([StoredState("damaged", "LWWMap", b"?"), StoredState("new", "NoSuchType", b"?")])
    async with running(store, tidied=lambda: store.vector) as replica:
        await replica.clock.advance(DELAY_SECONDS - 1)
        assert store.state_loads == 0
        await replica.clock.advance(3)
        assert await are_tidy(replica, "x", "y") == [True, True]


@pytest.mark.slow
async def test_a_sweep_is_slow_happens_once_and_skips_types_that_are_always_tidy():
    store = await new_store()
    await leave_untidy(store, *(f"key {number}" for number in range(100)))
    async with running(store) as replica:
        await replica.clock.advance(DELAY_SECONDS + ROUND_SECONDS / 2)
        assert 0 < store.state_loads < 100
        await replica.clock.advance(3 * DELAY_SECONDS)
        assert store.state_loads == 100
        assert replica.replicator._keys.cache.peek("key 0") is None


async def test_a_large_key_is_examined_in_a_thread(monkeypatch):
    async def run_here(function, **_options):
        calls.append(function)
        return function()

    calls = []
    monkeypatch.setattr(anyio.to_thread, "run_sync", run_here)
    store = await new_store()
    async with running(store) as replica:
        await replica.replicator.update("x", LWWMap, lambda sessions: sessions.remove("s" * ROUND_BYTES))
        await replica.replicator.checkpoint()
    async with running(store, tidied=lambda: store.vector) as replica:
        await replica.clock.advance(DELAY_SECONDS + 2)
        assert (len(calls), await are_tidy(replica, "x")) == (1, [True])


async def test_keys_that_found_no_room_are_found_later(monkeypatch):
    monkeypatch.setattr(tidying, "KEYS_MAX", 1)
    store = await new_store()
    async with running(store, tidied=lambda: store.vector) as replica:
        await replica.clock.advance(DELAY_SECONDS + 1)
        for key in "xyz":
            await replica.replicator.update(key, LWWMap, log_out)
        await replica.clock.advance(4 * DELAY_SECONDS)
        assert await are_tidy(replica, *"xyz") == [True] * 3
