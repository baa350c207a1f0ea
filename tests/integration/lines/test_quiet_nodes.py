"""Quiet connections: what they cost, and that nothing trusts a member that is only presumed to be alive."""

import asyncio

import pytest

from calliope.personal.key_file import KeyFile
from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication import QuorumTimeoutError, Settings
from replication.errors import UnconfirmedExpiryError
from tests.integration.lines.quiet_clusters import cluster
from tests.integration.lines.virtual_sockets import in_virtual_time, now
from tests.simulation.node_stories import copy_of

pytestmark = pytest.mark.slow

PACKET_BYTES = 2 * 52 + 22
"""IPv4 and TCP with timestamps, for a segment and for its acknowledgement; and a TLS record."""

SIGNS_IN_300_SECONDS = 8
"""Six of the listener, and two of the dialler."""


async def add(node, element: str = "milk", key: str = "cart", **options) -> None:
    await node.replicator.update(key, ORSet, lambda cart: cart.add(element), **options)


@in_virtual_time
async def test_an_idle_device_moves_less_than_10_mb_a_month_and_keeps_its_connection():
    async with cluster() as nodes:
        await nodes.star("till")
        await add(nodes["till"], replicas=2)
        await nodes["till"].replicator.expire("cart", 86_400 * 7)
        await asyncio.sleep(60)
        chunks = await nodes.chunks("till", 3600)
        assert (sum(chunks) + PACKET_BYTES * len(chunks)) * 24 * 30 < 10_000_000
        assert nodes.relays["till", "hub"].connections == 1


@in_virtual_time
async def test_idle_devices_see_each_other_alive_and_get_a_write_at_once():
    async with cluster() as nodes:
        await nodes.star("till", "phone")
        await nodes.start("loud", "hub", quiet=False)
        await asyncio.sleep(30)
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS
        assert len(await nodes.chunks("loud", 30)) > 50
        for name in nodes.named:
            assert set((await nodes.states(name)).values()) == {"alive"}
        began = now()
        await add(nodes["till"])
        while not await nodes["phone"].replicator.get("cart", ORSet):  # noqa: ASYNC110 - measures the time
            await asyncio.sleep(0.01)
        assert now() - began < 0.1
        await add(nodes["till"], "tea", replicas="all", timeout=3)


@in_virtual_time
async def test_a_device_can_ask_a_plain_node_for_quiet_and_a_listening_one_does_not_probe_a_hub():
    async with cluster() as nodes:
        await nodes.start("hub", listens=True)
        await nodes.start("till", "hub", quiet=True, listens=True)
        await nodes.start("plain", "hub")
        await asyncio.sleep(30)
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS
        assert len(await nodes.chunks("plain", 30)) > 50


@pytest.mark.parametrize("settings", [{"remove_silent_after_seconds": 299}, {"ordered": False}])
def test_quiet_is_refused_with_settings_that_need_heartbeats(settings):
    assert not Settings(**settings).allows_quiet
    with pytest.raises(ValueError, match="quiet=True needs"):
        Settings(quiet=True, **settings)


@in_virtual_time
async def test_all_members_learn_of_a_dead_link_and_none_keeps_its_device_alive_for_another():
    async with cluster() as nodes:
        await nodes.star("till", "phone", "tablet")
        nodes.kill("till")
        await asyncio.sleep(70 + 11)
        assert set((await nodes.states("till")).values()) == {"dead"}
        await asyncio.sleep(110 + 2)
        for name in ("hub", "phone", "tablet"):
            assert [each for each, state in (await nodes.states(name)).items() if state != "alive"] == ["till"]
        assert len(await nodes.chunks("phone", 300)) <= SIGNS_IN_300_SECONDS


@in_virtual_time
async def test_a_node_is_ready_only_if_its_quiet_peer_answers():
    async with cluster() as nodes:
        await nodes.star("till")
        began = now()
        assert await nodes["till"].why_not_ready() == ""
        assert now() - began < 0.1
        nodes.kill("till")
        await asyncio.sleep(3)
        assert await nodes.states("till") == {"hub": "alive"}
        assert "reaches no other member" in await nodes["till"].why_not_ready()


@in_virtual_time
async def test_a_member_behind_a_dead_quiet_link_is_removed_but_not_early():
    async with cluster() as nodes:
        await nodes.star("till", "phone", remove_silent_after_seconds=300)
        nodes.kill("till")
        await asyncio.sleep(300)
        assert (await nodes.states("hub"))["till"] == "dead"
        await asyncio.sleep(180 + 10)
        assert await nodes.states("hub") == {"phone": "alive", "till": "removed"}


@in_virtual_time
async def test_a_minority_that_presumes_a_majority_removes_no_member():
    async with cluster() as nodes:
        await nodes.start("hub", listens=True)
        await nodes.start("eager", "hub", remove_silent_after_seconds=20)
        await nodes.start("loud", "hub")
        await nodes.start("till", "hub", quiet=True)
        await nodes.start("phone", "hub", quiet=True)
        await asyncio.sleep(30)
        nodes.kill("loud", "till", "phone")
        await asyncio.sleep(200)
        assert "removed" not in (await nodes.states("eager")).values()


@in_virtual_time
async def test_newcomers_do_not_become_witnesses_of_members_that_are_only_presumed_alive():
    async with cluster() as nodes:
        await nodes.star("till", "phone", remove_silent_after_seconds=300)
        nodes.kill("till", "phone")
        await nodes.start("new-1", "hub")
        await nodes.start("new-2", "hub")
        await asyncio.sleep(600)
        assert "removed" not in (await nodes.states("hub")).values()


@in_virtual_time
async def test_a_key_that_was_renewed_beyond_a_dead_quiet_link_is_kept():
    async with cluster() as nodes:
        await nodes.star("till")
        await add(nodes["hub"])
        await nodes["hub"].replicator.expire("cart", 20)
        await asyncio.sleep(10)
        nodes.kill("till")
        await nodes["till"].replicator.expire("cart", None)
        await asyncio.sleep(11)
        assert await nodes.states("hub") == {"till": "alive"}
        with pytest.raises(UnconfirmedExpiryError):
            await add(nodes["hub"], "tea")
        await asyncio.sleep(200)
        nodes.kill("till", are_dead=False)
        await asyncio.sleep(60)
        assert set(await nodes["hub"].replicator.get("cart", ORSet)) == {"milk"}


@in_virtual_time
async def test_an_expired_key_that_waits_for_an_absent_member_keeps_no_link_busy():
    async with cluster() as nodes:
        await nodes.star("till", "phone")
        await add(nodes["till"])
        await nodes["till"].replicator.expire("cart", 20)
        await asyncio.sleep(5)
        await nodes.named["phone"].stop()
        await asyncio.sleep(120)
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS


@in_virtual_time
async def test_a_device_that_lost_its_disk_waits_quietly_and_recovers_only_by_answers():
    async with cluster() as nodes:
        await nodes.star("till", "phone")
        await add(nodes["till"], replicas="all")
        await nodes.named["till"].stop()
        await asyncio.sleep(30)
        nodes.kill("phone")
        till = await nodes.start("till", "hub")
        assert (await nodes.states("till"))["phone"] == "alive"
        with pytest.raises(QuorumTimeoutError):
            await till.replicator.get("cart", ORSet, replicas="majority", timeout=5)
        await asyncio.sleep(60)
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS
        assert till._core.is_recovering
        nodes.kill("phone", are_dead=False)
        await asyncio.sleep(60)
        assert not till._core.is_recovering


@in_virtual_time
async def test_a_question_for_an_absent_member_is_repeated_only_when_it_returns():
    async with cluster() as nodes:
        await nodes.star("till", "phone")
        await nodes.named["phone"].stop()
        reading = asyncio.create_task(nodes["till"].replicator.get("cart", ORSet, replicas="all", timeout=3600))
        await asyncio.sleep(30)
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS
        await nodes.named["phone"].start()
        await asyncio.wait_for(reading, 3)


@in_virtual_time
async def test_the_exchange_of_personal_keys_keeps_no_link_busy():
    with KeyFile(":memory:") as till_keys, KeyFile(":memory:") as phone_keys:
        async with cluster() as nodes:
            await nodes.star()
            await nodes.start("till", "hub", keys=till_keys)
            await nodes.start("phone", "hub", keys=phone_keys)
            await asyncio.sleep(60)
            assert len(nodes["till"].journal.shared_keys.ledger.receivers) == 2
            assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS


@in_virtual_time
async def test_a_clock_that_is_set_is_reported_at_once(caplog):
    async with cluster() as nodes:
        await nodes.star("till")
        nodes.ahead["till"] = 3600
        await asyncio.sleep(2)
        assert "the clock of till is 3,600 seconds ahead of the clock here" in caplog.text
        assert "the clock of hub is 3,600 seconds behind the clock here" in caplog.text
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS + 2


@in_virtual_time
async def test_a_laptop_that_wakes_notices_its_dead_link_soon():
    async with cluster() as nodes:
        await nodes.star("laptop")
        await add(nodes["laptop"], replicas=2)
        await asyncio.sleep(8)
        nodes.kill("laptop")
        nodes.ahead["laptop"] = 8 * 3600  # its monotonic clock has stood still
        await asyncio.sleep(17)
        assert not nodes["laptop"]._engine.connected


@in_virtual_time
async def test_a_laptop_that_wakes_with_its_connection_reads_the_clock_of_its_peer_again(caplog):
    async with cluster() as nodes:
        await nodes.star("laptop")
        clocks = nodes["laptop"].replicator._machinery.clocks
        clocks.monotonic = lambda: now() - 3600  # it has stood still
        await asyncio.sleep(2)
        assert clocks.differences()["hub"] == pytest.approx(0, abs=0.1)
        assert "the clock of" not in caplog.text


@in_virtual_time
async def test_the_report_of_a_split_reaches_an_idle_device_and_ends_there():
    async with cluster() as nodes:
        await nodes.star("till")
        rivals = nodes["hub"]._core._parts.membership.rivals
        rivals.meet("rival", nodes["hub"]._core.vector)
        await asyncio.sleep(2)
        assert nodes["till"]._engine.splits.teller == "hub"
        rivals.disconnected("rival", now())
        await asyncio.sleep(45)
        assert nodes["till"]._engine.splits.teller is None
        assert len(await nodes.chunks("till", 300)) <= SIGNS_IN_300_SECONDS + 2


@in_virtual_time
async def test_the_report_of_a_fork_ends_when_the_repaired_member_is_heard_over_a_quiet_link():
    async with cluster() as nodes:
        await nodes.star()
        office = await nodes.start("office", "hub", listens=True)
        await nodes.start("till", "hub", "office")
        till = nodes.named["till"]

        async def restart(store, mark, *peers):
            till.store, till.mark, till.peers = store, mark, [nodes.relays["till", peer].address for peer in peers]
            await till.start()

        await add(till.node, replicas="all")
        await till.stop()
        image = copy_of(till.store), till.mark
        await till.start()
        await add(till.node, "tea", replicas="all")
        await till.stop()
        await restart(*image)
        await add(till.node, "bread")
        await till.stop()
        await restart(till.store, till.mark, "hub", "office")
        await asyncio.sleep(400)
        assert len(nodes["hub"].forks) == len(office.forks) == 1

        await till.stop()
        await restart(MemoryStore(), None, "hub")  # it never meets the office again
        await asyncio.sleep(60)
        assert nodes["hub"].forks == []
        assert office.forks, "the office only presumes that it hears the hub"
        await asyncio.sleep(180)
        assert office.forks == []
        assert await office.why_not_ready() == ""
        await asyncio.sleep(10)
        assert len(await nodes.chunks("office", 300)) <= SIGNS_IN_300_SECONDS
