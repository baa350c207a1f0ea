"""When a log is compacted without a member, and what devices that never meet learn through their hub."""

import anyio
import pytest

from calliope import StorageFullError
from crdts import LWWRegister
from replication.keys.log_stretches import LOG_KEPT_BYTES, STRETCH_BYTES
from tests.simulation.absence_stories import log_bytes, needs_snapshot
from tests.simulation.scripts import add, cart, play

pytestmark = pytest.mark.slow

KEPT = LOG_KEPT_BYTES // STRETCH_BYTES
"""How many of the edits below a log keeps in any case."""


async def edit(machine, keys):
    for key in keys:
        await machine.node.replicator.update(str(key), LWWRegister, lambda value: value.assign(bytes(STRETCH_BYTES)))
    await anyio.sleep(30)


async def kept_edits(machine):
    return await log_bytes(machine) // STRETCH_BYTES


def test_the_log_stays_for_an_absent_member_as_far_as_a_snapshot_is_larger():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.converge()
        await carla.stop()
        await edit(anna, range(KEPT + 4))
        assert not needs_snapshot(carla, anna)
        await edit(anna, [0] * 8)
        assert {await kept_edits(anna), await kept_edits(ben)} <= {KEPT + 4, KEPT + 5}


def test_a_device_keeps_its_changes_until_a_member_has_confirmed_them():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.converge()
        await ben.stop()
        await carla.stop()
        await edit(anna, [0] * (KEPT + 4))
        assert await kept_edits(anna) == KEPT + 4
        await ben.start()
        await anyio.sleep(30)
        assert await kept_edits(anna) == KEPT


def test_the_log_stays_for_a_member_that_lags_while_it_is_connected():
    async def refuse(*_, **_options):
        raise StorageFullError("the disk is full")

    @play(3)
    async def _(story, anna, _ben, carla):
        await story.converge()
        carla.store.receive = refuse
        await edit(anna, [0] * (KEPT + 4))
        assert await kept_edits(anna) == KEPT + 4
        await carla.stop()
        await anyio.sleep(30)
        assert await kept_edits(anna) == KEPT


@pytest.mark.parametrize("seconds", [0, 5])
def test_devices_of_different_shifts_learn_what_is_stable(seconds):
    @play(3)
    async def _(_story, hub, early, late):
        hub.is_hub, late.peers = True, early.peers
        stable = []
        for device in (early, late) * 3:
            await hub.start()
            await device.start()
            await add(device, device.name)
            await device.node.sync()
            await anyio.sleep(seconds)
            replicator, shown = device.node.replicator, await cart(device)
            await device.stop(cleanly=True)
            stable.append(replicator.stable()[device.store.log_id])
            await anyio.sleep(2)
            await hub.stop(cleanly=True)
        assert (shown, stable[-2:]) == ({early.name, late.name}, [2, 2])
