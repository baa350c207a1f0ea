"""A new home waits until it holds what each listed site holds, and no longer than that."""

import anyio
import pytest
from anyio.lowlevel import checkpoint

from calliope.domain import HomeError, Rejection
from tests.unit.replication.homes.box_office import Sold, halls
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

SITES = "berlin", "lisbon", "oslo"


async def sell(node, seats: int) -> int:
    return (await halls(node.journal, node.replica_id).execute("hall", Sold(seats))).state


async def only_oslo_holds_a_sale(cluster) -> None:
    berlin, *_ = [await cluster.start(name, *SITES) for name in SITES]
    await sell(berlin, 8)
    await berlin.wait_until_held("all")
    await cluster.stop("berlin", "lisbon")
    del cluster.stores["berlin"], cluster.stores["lisbon"]
    cluster.part(["oslo"], ["berlin", "lisbon"])


@pytest.mark.slow
@in_virtual_time
async def test_two_sites_with_new_disks_wait_for_the_third_but_are_ready(cluster):
    await only_oslo_holds_a_sale(cluster)
    await cluster.start("lisbon", *SITES)
    berlin = await cluster.start("berlin", *SITES)
    with pytest.raises(HomeError, match="No replica has answered at oslo; start it, or take its address out of peers"):
        await sell(berlin, 8)
    assert not await berlin.why_not_ready()
    cluster.network.heal()
    await anyio.sleep(30)
    assert await sell(berlin, 2) == 0


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(0, 24, 2))
@in_virtual_time
async def test_an_empty_site_that_has_only_glimpsed_the_full_one_proves_nothing(cluster, steps):
    await only_oslo_holds_a_sale(cluster)
    lisbon, berlin = await cluster.start("lisbon", "berlin"), await cluster.start("berlin", *SITES)
    await anyio.sleep(1)
    cluster.network.heal()
    cluster.part(["oslo"], ["berlin"])
    lisbon.add_peer("oslo")
    while "oslo" not in lisbon.peers:
        await checkpoint()
    for _ in range(steps):
        await checkpoint()
    cluster.part(["oslo"], ["lisbon"])
    with pytest.raises((HomeError, Rejection)):
        await sell(berlin, 8)


@pytest.mark.slow
@in_virtual_time
async def test_a_new_site_decides_while_a_site_is_off_of_which_the_others_know_what_it_holds(cluster):
    await cluster.form(["lisbon", "oslo", "paris"])
    await anyio.sleep(5)
    await cluster.stop("oslo")
    await anyio.sleep(60)
    assert await sell(await cluster.start("berlin", *SITES, "paris"), 8) == 2


@in_virtual_time
async def test_a_new_home_decides_although_it_reaches_an_empty_site_only_through_another(cluster):
    cluster.part(["berlin"], ["oslo"])
    berlin, *_ = [await cluster.start(name, *SITES) for name in SITES]
    assert await sell(berlin, 8) == 2


@in_virtual_time
async def test_a_new_home_does_not_wait_for_members_that_it_does_not_list(cluster):
    await cluster.form(["lisbon", "laptop-1", "laptop-2"])
    await cluster.stop("laptop-1", "laptop-2")
    assert await sell(await cluster.start("berlin", "lisbon"), 8) == 2


@pytest.mark.slow
@in_virtual_time
async def test_a_new_home_does_not_wait_for_the_address_of_a_removed_member(cluster):
    lisbon, *_ = await cluster.form(["lisbon", "oslo", "paris"])
    await cluster.stop("oslo")
    await lisbon.remove("oslo")
    assert await sell(await cluster.start("berlin", *SITES, "paris"), 8) == 2
