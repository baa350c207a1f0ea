"""A key is tidied only when that is worth it, and a removal that must win is never forgotten."""

import pytest

from crdts import DWFlag, LWWMap, ORMap, RWSet
from replication.core.settings import GARBAGE_BYTES
from tests.unit.replication.keys.replicators import new_store, running

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def removals_left(live_count, removed_count):
    """Return the numbers of the removed sessions that a map still has after its upkeep."""

    def change(sessions):
        for number in range(live_count):
            sessions.assign(f"live {number:035}", "here")
        for number in range(removed_count):
            sessions.remove(f"{number:040}")

    store = await new_store()
    async with running(store, tidied=lambda: store.vector, garbage_bytes=GARBAGE_BYTES) as a:
        await a.replicator.update("sessions", LWWMap, change)
        await a.clock.advance(5)
        sessions = await a.replicator.get("sessions", LWWMap)
        assert len(sessions.value) == live_count
        return sorted(int(name) for name in sessions._writes if name.isdigit())


@pytest.mark.parametrize(("live_count", "removed_count"), [(0, 50), (250, 200)])
async def test_removals_stay_while_they_are_few_or_less_than_the_live_content(live_count, removed_count):
    assert await removals_left(live_count, removed_count) == [*range(removed_count)]


async def test_the_newer_half_stays():
    left = await removals_left(5, 120)
    assert 48 <= len(left) <= 62
    assert left == [*range(120 - len(left), 120)]


def test_a_removal_that_must_win_is_never_garbage():
    server, tablet = ORMap("server"), ORMap("tablet")
    late = [tablet.update("admins", RWSet, lambda s: s.add("mallory")), tablet.update("open", DWFlag, DWFlag.enable)]
    server.update("admins", RWSet, lambda admins: admins.remove("mallory"))
    server.update("open", DWFlag, DWFlag.disable)
    assert server.tidy() is None
    for operation in late:
        server.apply(operation)
    assert server.value == {"admins": set(), "open": False}
