"""A node learns from its peers which members are suspected, so its roll calls do not wait for these."""

import logging
import time
from dataclasses import replace

import anyio
import pytest

from crdts import ORSet
from replication import Settings
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time, removed

SERVERS = ["a", "b", "c"]


async def with_a_laptop_that_is_off(cluster) -> None:
    cluster.settings = Settings()
    await cluster.form([*SERVERS, "laptop"])
    await cluster.nodes["a"].replicator.update("session", ORSet, lambda value: value.add("old"), replicas="all")
    await cluster.stop("laptop")
    await cluster.nodes["a"].replicator.expire("session", 0.001)
    time.sleep(0.002)  # noqa: ASYNC251 - keys expire by the wall clock, which is not virtual
    await anyio.sleep(60)


async def ready(cluster, name, *peers):
    node = await cluster.start(name, *peers)
    while await node.why_not_ready():  # noqa: ASYNC110 - no event announces readiness
        await anyio.sleep(0.05)
    return node


async def state_at(node, name) -> str:
    return next(member.state for member in await node.members() if member.replica_id == name)


CALLS = {
    "read": lambda node: node.replicator.get("set", ORSet, replicas="majority"),
    "write": lambda node: add(node, "second", replicas="majority"),
    "expired key": lambda node: node.replicator.update("session", ORSet, lambda value: value.add("new")),
}


@pytest.mark.slow
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("peers", ["a", "abc"])
@in_virtual_time
async def test_new_nodes_do_not_wait_for_a_member_that_has_long_been_off(cluster, call, peers):
    await with_a_laptop_that_is_off(cluster)

    async def job(name):
        node = await ready(cluster, name, *peers)
        with anyio.fail_after(1):
            await CALLS[call](node)

    await job("first")
    async with anyio.create_task_group() as jobs:  # their rosters differ when they get their first digests
        jobs.start_soon(job, "second")
        jobs.start_soon(job, "third")


@pytest.mark.slow
@in_virtual_time
async def test_a_restarted_node_that_has_missed_a_join_does_not_wait_either(cluster):
    await with_a_laptop_that_is_off(cluster)
    await cluster.stop("c")
    await cluster.start("d", "a", "b")
    await anyio.sleep(20)
    node = await ready(cluster, "c", "a", "b")
    with anyio.fail_after(1):
        await CALLS["read"](node)


@pytest.mark.slow
@in_virtual_time
async def test_a_suspected_member_does_not_count_as_heard_with_other_settings(cluster):
    await with_a_laptop_that_is_off(cluster)
    cluster.settings = Settings(suspect_after_seconds=20, dead_after_seconds=40)
    node = await ready(cluster, "patient", "a")
    with anyio.fail_after(1):
        await CALLS["read"](node)
    for _ in range(10):
        assert (await state_at(node, "laptop"), await state_at(cluster.nodes["a"], "laptop")) == ("suspect", "dead")
        assert not node._core._parts.members.is_present("laptop")  # its removal would leave a witness for ever
        await anyio.sleep(0.5)


@pytest.mark.slow
@in_virtual_time
async def test_a_new_node_counts_its_own_time_before_it_reports_or_removes_a_member(cluster, caplog):
    await with_a_laptop_that_is_off(cluster)
    cluster.settings = replace(cluster.settings, report_silent_after_seconds=30, remove_silent_after_seconds=40)
    with caplog.at_level(logging.WARNING):
        node = await cluster.start("strict", "a")
        await anyio.sleep(25)
    assert (await removed(node), caplog.text) == (set(), "")


@pytest.mark.slow
@in_virtual_time
async def test_a_suspected_member_is_alive_again_when_it_returns(cluster):
    await with_a_laptop_that_is_off(cluster)
    node = await ready(cluster, "new", "a")
    await cluster.start("laptop", "b")
    await anyio.sleep(2)
    assert await state_at(node, "laptop") == "alive"
