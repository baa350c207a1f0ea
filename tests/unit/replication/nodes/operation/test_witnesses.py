"""Members that joined after a silence began do not count for the removal of the silent member."""

from dataclasses import replace

import anyio
import pytest

from tests.unit.replication.nodes.operation.clusters import Cluster, add, in_virtual_time, removed

pytestmark = pytest.mark.slow


def remove_after(cluster: Cluster, seconds: float) -> None:
    cluster.settings = replace(cluster.settings, remove_silent_after_seconds=seconds)


@pytest.mark.parametrize("then", ["nothing", "restart", "leave"])
@in_virtual_time
async def test_the_small_side_removes_no_member_however_many_replicas_join_it(cluster, then):
    remove_after(cluster, 20)
    a, _, c = await cluster.form("abc")
    cluster.part("ab", "cdefg")
    for name in "defg":
        await cluster.start(name, "c")
    await add(c, "joined", replicas=5)
    if then == "restart":
        await cluster.stop(*"cdefg")
        for name in "cdefg":
            await cluster.start(name, "c")
    if then == "leave":
        await c.leave()
        await cluster.stop("c")
    await anyio.sleep(60)
    assert await removed(a) == {"c"}
    assert await removed(cluster.nodes["g"]) == ({"c"} if then == "leave" else set())


@in_virtual_time
async def test_a_dead_member_is_removed_after_all_of_its_witnesses_were_replaced(cluster):
    remove_after(cluster, 40)
    await cluster.form("abx")
    await cluster.stop("x")
    for old, new, peer in ("adb", "bed", "dfe", "egf"):
        await add(await cluster.start(new, peer), new, replicas=3)
        await cluster.nodes[old].leave()
        await cluster.stop(old)
    assert "x" not in await removed(cluster.nodes["g"])
    await anyio.sleep(70)
    assert await removed(cluster.nodes["g"]) == set("abdex")


@in_virtual_time
async def test_members_that_are_killed_and_replaced_one_after_the_other_are_removed(cluster):
    remove_after(cluster, 10)
    await cluster.form("abc")
    for old, new, peer in ("adb", "bed", "cfe"):
        await cluster.stop(old)
        await cluster.start(new, peer)
        await anyio.sleep(35)
    assert await removed(cluster.nodes["f"]) == set("abc")


@pytest.mark.parametrize("was_set", [True, False])
@in_virtual_time
async def test_witnesses_that_restart_still_remove_a_dead_member(cluster, was_set):
    if was_set:
        remove_after(cluster, 20)
    await cluster.form("abx")
    await cluster.stop(*"xab")
    remove_after(cluster, 20)
    a, _ = await cluster.start("a"), await cluster.start("b", "a")
    await anyio.sleep(45)
    assert await removed(a) == {"x"}
