"""What a hub does for a lone write, for an idle device, and for a device that arrives while others write."""

from dataclasses import replace

import anyio
import pytest

from replication.core.forks.checksums import FACT_PREFIX
from replication.core.stability import Stability
from replication.engine import ticks, write_queue
from tests.helpers.insides import has_paused_gossip, is_all_stable, open_spaces_of
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, QUICK, add, admitted, device, hub_in

pytestmark = pytest.mark.anyio


async def test_checksums_wait_over_a_restart_and_are_stored_before_their_entries_go(tmp_path):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme") as space:
            await add(space.node, "pump")
            await until(lambda: space.node._core.stable and space.node._engine._lane.is_idle)  # a round has passed
            checksums = space.node._core.summary().checksums
            assert any(checksums)
            assert f"{FACT_PREFIX}0" not in await space.node.journal.store.remembered()
    for is_compacted in False, True:
        async with hub_in(tmp_path) as hub, hub.space("acme") as space:
            assert bool(space.node.journal.store.floor) == is_compacted
            assert space.node._core.summary().checksums == checksums
            await until(lambda: space.node._core.stable)
            await space.node.replicator.free_room()


async def test_both_ends_rest_when_they_agree_and_a_silence_begins_when_the_connection_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(ticks, "QUIET_ROUNDS", 10**5)
    monkeypatch.setattr("replication.core.members.silence.MOMENTS_A_SUSPICION", 10**9)
    settings = replace(QUICK, suspect_after_seconds=10**4, dead_after_seconds=10**5)

    def rests(node):
        return has_paused_gossip(node) and is_all_stable(node)

    async with hub_in(tmp_path, settings=settings) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with hub.space("acme") as space:
            async with device(hub, "acme", "ana", secret, settings=settings) as ana:
                for item in "pump", "valve":
                    await add(ana, item, replicas=2)
                    await until(lambda: rests(ana) and rests(space.node))
                left_at = ana._engine._clock()
            await until(lambda: not space.node._engine.connected)
            assert space.node._core.members(left_at)[1].age_seconds <= 0
            await until(lambda: not rests(space.node))


async def test_entries_queue_after_an_arrival_and_keep_their_space_awake(tmp_path, monkeypatch):
    monkeypatch.setattr(write_queue, "GIVING_WAY_SECONDS", 3600)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret) as ana:
            await add(ana, "pump", replicas=2)
            [space], queue = open_spaces_of(hub), hub._spaces.writes
            await until(lambda: not queue._admitted)
            queue._admitted.add("a writer whose turn does not end")
            await add(ana, "valve")
            await until(lambda: queue._waiting)
            [visit] = space.visits
            visit.active_at = anyio.current_time() - 3600
            assert not space.is_resting()
            queue._admit_after(0)
            await ana.wait_until_held(2, PATIENCE)


async def test_a_hub_rests_longer_than_its_device_and_still_counts_it_as_heard(tmp_path, monkeypatch):
    monkeypatch.setattr(ticks, "HUB_ROUNDS", 10**5)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with hub.space("acme") as space, device(hub, "acme", "ana", secret) as ana:
            ours, clock = space.node._engine, space.node._engine._clock
            await add(ana, "pump", replicas=2)
            await until(lambda: has_paused_gossip(space.node) and space.node._core.stable == space.node.held)
            assert not has_paused_gossip(ana)
            monkeypatch.setattr(ours, "_clock", lambda: clock() + 60)
            assert ours.members()[1].age_seconds < 30


async def test_a_hub_stores_what_its_devices_hold_when_the_space_closes(tmp_path, monkeypatch):
    """Its next opening needs that for the stable version. Its rounds are too rare to have stored it."""
    monkeypatch.setattr(Stability, "advance", lambda *_: None)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with hub.space("acme") as space, device(hub, "acme", "ana", secret) as ana:
            await add(ana, "pump", replicas=2)
            await until(lambda: space.node.is_level_with("ana"))
            held = space.node.held
    async with hub_in(tmp_path) as hub, hub.space("acme") as space:
        assert space.node._core._parts.members.stable(held) == held
