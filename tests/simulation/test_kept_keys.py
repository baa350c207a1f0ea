"""A key whose time was renewed or cancelled at a majority is not erased by a replica that knows only the old time."""

import logging
from contextlib import suppress
from itertools import combinations, product
from unittest.mock import patch

import anyio
import pytest

from crdts import ORSet
from replication import UnconfirmedExpiryError
from replication.core.replica import ReplicaCore
from replication.keys.expiring import ALONE_SECONDS, RETRY_SECONDS
from tests.simulation.node_stories import copy_of, restored
from tests.simulation.scripts import PERIOD, add, cart, play

LONG = 200
"""Seconds after which a replica has deleted every expired key that it may delete."""


async def is_stored(machine):
    keys = machine.node.replicator._keys
    await keys.reach()
    return (await keys.look("cart")).is_listed


async def keep(machine, seconds=None):
    await machine.node.replicator.expire("cart", seconds)
    await machine.node.wait_until_held("majority")


async def try_to_add(machine):
    with suppress(UnconfirmedExpiryError):
        await add(machine, "bread")


@pytest.mark.parametrize("is_setter", [True, False])
@pytest.mark.parametrize("is_restarted", [True, False])
@pytest.mark.parametrize("new_time", [None, 86_400])
def test_a_replica_that_is_cut_off_refuses_the_update(is_setter, is_restarted, new_time):
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(*([carla, anna, ben] if is_setter else [anna, ben, carla]))
        await story.cut(carla, "")
        await keep(anna, new_time)
        if is_restarted:
            await carla.stop()
            await carla.start()
        await anyio.sleep(LONG)
        with pytest.raises(UnconfirmedExpiryError, match=r"another replica may have set a new time \(anna is not conn"):
            await add(carla, "bread")
        await story.assert_kept()


def test_an_update_right_after_a_start_fetches_the_new_time():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(carla, anna, ben)
        await carla.stop()
        await keep(anna)
        await anyio.sleep(LONG)
        await carla.start()
        await add(carla, "bread")
        assert await cart(carla) == {"milk", "bread"}


@pytest.mark.parametrize("has_restarted_before", [True, False])
def test_a_restored_replica_makes_no_majority_with_one_that_was_cut_off(has_restarted_before):
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(carla, anna, ben)
        await story.back_up(ben, "")
        if not has_restarted_before:
            await story.cut(carla, "")
        await ben.start()
        await anyio.sleep(12)
        await story.cut(carla, "")
        await keep(anna)
        for machine in (anna, ben):
            await machine.stop()
        ben.store = await restored(ben.backups[-1])
        await ben.start()
        story.network.heal()
        await anyio.sleep(LONG)
        for machine in (ben, carla):
            await try_to_add(machine)
        await story.assert_kept()


def test_a_majority_updates_expired_keys_while_a_member_is_away_and_deletes_them_when_it_is_back():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(anna, ben, carla)
        await carla.stop()
        await anyio.sleep(PERIOD - 3)
        await add(ben, "bread")
        assert await cart(ben) == {"bread"}
        await ben.node.replicator.expire("cart", PERIOD)
        await anyio.sleep(PERIOD + 2 * RETRY_SECONDS)
        assert await cart(anna) == set()
        await carla.start()
        await anyio.sleep(2 * RETRY_SECONDS)
        assert not await is_stored(anna)


@pytest.mark.parametrize("is_kept", [True, False])
def test_devices_that_visit_in_turn_delete_a_key_once_all_were_there(is_kept):
    @play(5)
    async def _(story, hub, *devices):
        async def visit(device):
            await device.start()
            await anyio.sleep(2 * RETRY_SECONDS)
            await device.stop()

        await story.expiring_cart(hub, *devices)
        await story.cut(devices[-1], "")
        if is_kept:
            await devices[-1].node.replicator.expire("cart", None)
        for device in devices:
            await device.stop()
        story.network.heal()
        await anyio.sleep(LONG)
        for device in devices[:-1]:
            await visit(device)
            await hub.stop(cleanly=True)
            await hub.start()
        assert await is_stored(hub)
        await visit(devices[-1])
        assert await is_stored(hub) == is_kept


@pytest.mark.parametrize("keeper", [0, 1])
@pytest.mark.parametrize("is_image", [True, False])
def test_a_backup_from_before_the_first_member_waits_for_it(keeper, is_image):
    @play(2)
    async def _(story, server, second):
        await story.expiring_cart(server)
        await story.back_up(server, "")
        for machine in (server, second):
            await machine.start()
        await anyio.sleep(3)
        await keep((server, second)[keeper])
        await server.stop()  # its mark stays
        await anyio.sleep(LONG)
        server.store = copy_of(server.backups[-1]) if is_image else await restored(server.backups[-1])
        await story.cut(server, "")
        await server.start()
        if not is_image:
            with pytest.raises(UnconfirmedExpiryError, match="waits for members that its journal may have forgotten"):
                await add(server, "bread")
        await anyio.sleep(ALONE_SECONDS - 2 * RETRY_SECONDS)
        await story.assert_kept()


@pytest.mark.parametrize("is_updated", [True, False])
def test_the_only_member_goes_on_after_a_reboot(is_updated, caplog):
    @play(1)
    async def _(story, server):
        await story.expiring_cart(server)
        await story.reboot(server, "")
        await server.start()
        await anyio.sleep(PERIOD if is_updated else ALONE_SECONDS + 2 * RETRY_SECONDS)
        assert await is_stored(server) == is_updated
        await add(server, "bread")
        assert await cart(server) == {"bread"}

    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


def test_the_only_member_does_not_wait_if_it_has_kept_its_log():
    @play(1)
    async def _(story, server):
        await story.expiring_cart(server)
        await server.stop()
        await anyio.sleep(PERIOD)
        await server.start()
        await add(server, "bread")
        assert await cart(server) == {"bread"}


def test_updates_of_many_expired_keys_share_their_questions():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(anna, ben, carla)
        replicator, keys = ben.node.replicator, [f"limit/{number}" for number in range(10)]
        for key in keys:
            await replicator.update(key, ORSet, lambda calls: calls.add("old"))
            await replicator.expire(key, 1)
        await anyio.sleep(2)
        with patch.object(ReplicaCore, "ask", autospec=True, side_effect=ReplicaCore.ask) as ask:
            async with anyio.create_task_group() as tasks:
                for key in keys:
                    tasks.start_soon(replicator.update, key, ORSet, lambda calls: calls.add("new"))
        assert ask.call_count == 2, "the others cannot rely on the question that the first had already asked"
        assert [(await replicator.get(key, ORSet)).value for key in keys] == [{"new"}] * len(keys)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [3, 2 * RETRY_SECONDS])
def test_a_hub_that_closes_between_visits_deletes_a_key_whose_time_a_device_has_set(seconds):
    @play(5)
    async def _(story, hub, *devices):
        for device in devices:
            device.peers = (hub.name,)
        await story.expiring_cart(*devices, hub)
        for device in devices:
            await device.stop(cleanly=True)
        for device in devices * 4:
            await device.start()
            await anyio.sleep(seconds)
            await device.stop(cleanly=True)
            await anyio.sleep(60)
            await hub.stop(cleanly=True)
            await hub.start()
        assert not await is_stored(hub)


def test_a_former_majority_deletes_nothing_by_itself_while_the_other_side_grows():
    @play(5)
    async def _(story, anna, ben, carla, *newcomers):
        await story.expiring_cart(anna, ben, carla)
        for one, other in product((anna, ben), (carla, *newcomers)):
            story.network.cut(one.name, other.name)
        for machine in newcomers:
            machine.peers = (carla.name,)
            await machine.start()
        await anyio.sleep(3)
        await carla.node.replicator.expire("cart", None)
        await carla.node.wait_until_held(3)  # not "majority", which newcomers do not give to a site that is cut off
        await anyio.sleep(LONG)
        await story.assert_kept()


def test_a_new_time_brings_no_expired_session_back_but_a_cancellation_does():
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(carla, anna, ben)
        await story.cut(carla, "")
        await anyio.sleep(PERIOD)
        with pytest.raises(UnconfirmedExpiryError, match="another replica may have set a new time"):
            await carla.node.replicator.expire("cart", PERIOD)
        assert await cart(carla) == set()
        await carla.node.replicator.expire("cart", None)
        assert await cart(carla) == {"milk"}


def test_a_majority_updates_expired_keys_after_restarts_without_a_warning(caplog):
    @play(3)
    async def _(story, anna, ben, carla):
        await story.expiring_cart(anna, ben, carla)
        await carla.stop()
        for restarted in (anna, ben):
            await restarted.stop()
            await restarted.start()
            await anyio.sleep(PERIOD + 1)
            await add(ben, restarted.name)
            assert await cart(ben) == {restarted.name}
            await ben.node.replicator.expire("cart", PERIOD)

    assert "expired" not in caplog.text


async def space_with_cart(story, hub, *devices):
    """Let a cart expire in a space whose devices are all switched off."""
    hub.is_hub = True
    for device in devices:
        device.peers = (hub.name,)
    for one, other in combinations(devices, 2):
        story.network.cut(one.name, other.name)
    await story.expiring_cart(hub, *devices)
    for device in devices:
        await device.stop()


async def keep_at_hub(device):
    await device.start()
    await device.node.replicator.expire("cart", None)
    await device.node.sync()
    await device.stop()


@pytest.mark.parametrize("is_kept", [True, False])
@pytest.mark.parametrize("is_at_hub", [True, False])
def test_the_hub_stands_for_its_devices(is_kept, is_at_hub):
    @play(5)
    async def _(story, hub, till, van, *others):
        await space_with_cart(story, hub, till, van, *others)
        if is_kept:
            await keep_at_hub(van)
        await anyio.sleep(PERIOD)
        await hub.stop(cleanly=True)
        await hub.start()
        await (writer := hub if is_at_hub else till).start()
        await add(writer, "bread")
        assert await cart(writer) == ({"milk", "bread"} if is_kept else {"bread"})


@pytest.mark.parametrize("is_restored", [True, False])
def test_a_device_refuses_the_update_if_its_hub_is_off_or_has_lost_writes(is_restored):
    @play(3)
    async def _(story, hub, till, van):
        await space_with_cart(story, hub, till, van)
        await story.back_up(hub, "")
        await hub.start()
        await keep_at_hub(van)
        await hub.stop()
        if is_restored:
            hub.store = await restored(hub.backups[-1])
            await hub.start()
        await till.start()
        await anyio.sleep(PERIOD)
        for writer in (till, hub) if is_restored else (till,):
            remedy = "revoke absent ones" if is_restored and writer is till else ""
            with pytest.raises(UnconfirmedExpiryError, match=f"another replica may have set a new time.*{remedy}"):
                await add(writer, "bread")
        await story.assert_kept()
