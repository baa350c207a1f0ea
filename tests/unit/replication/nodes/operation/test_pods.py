"""Pods that are replaced: new ones find the old ones, leaving ones cause no alarm, and dead ones can be removed."""

import re
from collections import defaultdict
from itertools import cycle
from pathlib import Path

import anyio
import pytest

from replication import QuorumTimeoutError, Settings
from tests.helpers.waiting import until
from tests.unit.replication.nodes.operation.clusters import add, elements, in_virtual_time, removed

PAGE = Path(__file__).parents[5] / "docs" / "production" / "containers.md"


def share_address(network, names):
    """Let the address "peers" lead to some nodes in turn, as a name with several addresses does."""
    connected, turns = network.connected, defaultdict(lambda: cycle(names))
    network.connected = lambda dialler, to: connected(dialler, next(turns[dialler]) if to == "peers" else to)


@pytest.mark.slow
@in_virtual_time
async def test_new_pods_are_ready_soon_but_not_while_they_know_only_each_other(cluster):
    async def is_ready():
        return not await new[-1].why_not_ready()

    cluster.settings = Settings(suspect_after_seconds=120, dead_after_seconds=300)
    await cluster.form("ab")
    share_address(cluster.network, "xyzab")
    new = [await cluster.start(name, "peers") for name in "xyz"]
    await until(is_ready, seconds=5, pause=0.05)
    assert await elements(new[-1]) == {"first"}


@in_virtual_time
async def test_a_node_that_dials_a_member_or_has_members_is_ready_at_once(cluster):
    _, b = await cluster.form("ab")
    assert await b.why_not_ready() == ""
    await cluster.stop("b")
    share_address(cluster.network, "a")
    b = await cluster.start("b", "peers")
    await add(b, "second", 2)
    assert await b.why_not_ready() == ""


@pytest.mark.slow
@in_virtual_time
async def test_a_pod_that_lingers_after_its_leave_causes_no_warning(cluster, caplog):
    _, b, _ = await cluster.form("abc")  # it dials one peer, and the other one dials it
    await add(b, "last")
    await b.leave()
    await anyio.sleep(30)
    assert caplog.messages == []


@pytest.mark.slow
@in_virtual_time
async def test_pods_that_leave_together_report_no_split(cluster, caplog):
    a, b, c, _ = await cluster.form("abcd")
    await anyio.sleep(5)
    cluster.network.cut("a", "d", one_way=True)  # so different members remove them
    cluster.network.cut("b", "c", one_way=True)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(a.leave)
        tasks.start_soon(b.leave)
        await anyio.sleep(0.005)
        cluster.network.heal()
    await anyio.sleep(5)
    assert (await removed(c), caplog.messages) == ({"a", "b"}, [])


@pytest.mark.slow
@in_virtual_time
async def test_the_recipe_of_the_manual_removes_the_dead_pods_that_no_node_removes(cluster):
    async def pod_names():
        await anyio.sleep(0.1)
        return set(cluster.nodes)

    cluster.settings = Settings(gossip_interval_seconds=1.0, remove_silent_after_seconds=20)
    a, *_ = await cluster.form("abc")
    await cluster.stop("b", "c")
    d, _ = [await cluster.start(name, "a") for name in "de"]
    await anyio.sleep(60)
    assert await removed(a) == set()
    cluster.part("e", "ad")  # it seems dead too, but its pod exists
    with pytest.raises(QuorumTimeoutError):
        await add(a, "refused", "majority")

    recipe = {}
    exec(re.search(r"```py\n(.*?)```", PAGE.read_text(), re.DOTALL)[1], recipe)
    async with anyio.create_task_group() as tasks:
        for node in (a, d):
            tasks.start_soon(recipe["remove_deleted_pods"], node, pod_names)
    assert await removed(a) == {"b", "c"}
    await add(a, "accepted", "majority")


@in_virtual_time
async def test_a_logout_by_expiry_also_ends_a_concurrent_update(cluster):
    a, b = await cluster.form("ab")
    await a.replicator.expire("set", 3600)
    await a.wait_until_held(2)
    cluster.part("a", "b")
    await a.replicator.expire("set", 0)
    await add(b, "concurrent")
    cluster.network.heal()
    await b.sync()
    assert await elements(a) == await elements(b) == set()
