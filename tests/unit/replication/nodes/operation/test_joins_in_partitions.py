"""Nodes that join the small side of a partition give it no majority. Nodes that replace dead ones still do."""

import anyio
import pytest

from crdts import GCounter
from replication import QuorumTimeoutError
from replication.core.members import witnesses
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


def calls_of(node):
    keys = node.replicator
    return (
        lambda: keys.update("hits", GCounter, GCounter.increment, replicas="majority"),
        lambda: keys.update("hits", GCounter, lambda hits: hits.increment(), replicas="majority"),
        lambda: keys.get("hits", GCounter, "majority"),
        lambda: node.wait_until_held("majority"),
    )


async def have_majority(cluster, names) -> None:
    for name in names:
        for call in calls_of(cluster.nodes[name]):
            await call()


async def wait_for_a(cluster, names) -> None:
    for name in names:
        for call in calls_of(cluster.nodes[name]):
            with pytest.raises(QuorumTimeoutError, match=r"a has not confirmed .* remove it if it is gone"):
                await call()


async def join(cluster, names, peer) -> None:
    for name in names:
        await (await cluster.start(name, peer)).sync()


async def two_join_the_cut_off_one(cluster, seconds: float = 10) -> None:
    await cluster.form("abc")
    await anyio.sleep(5)
    cluster.part("ab", "cdef")
    await anyio.sleep(seconds)
    await join(cluster, "de", "c")


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0, 1, 2.5, 60])
@in_virtual_time
async def test_only_the_large_side_has_a_majority_until_the_partition_ends(cluster, seconds):
    await two_join_the_cut_off_one(cluster, seconds)
    with pytest.raises(QuorumTimeoutError):  # it still waits at the moment when the others become suspect
        await cluster.nodes["c"].replicator.get("hits", GCounter, "majority")
    await wait_for_a(cluster, "cde")
    await have_majority(cluster, "ab")
    cluster.network.heal()
    await anyio.sleep(20)
    await have_majority(cluster, "abcde")


@pytest.mark.slow
@in_virtual_time
async def test_the_small_side_still_waits_after_restarts_and_tells_later_newcomers(cluster):
    await two_join_the_cut_off_one(cluster)
    await cluster.stop(*"cde")
    for name in "edc":
        await cluster.start(name, *"cde".replace(name, ""))
    await join(cluster, "f", "e")
    await anyio.sleep(10)
    await wait_for_a(cluster, "cdef")


@pytest.mark.slow
@in_virtual_time
async def test_the_removal_of_the_lost_members_restores_the_majority(cluster):
    await two_join_the_cut_off_one(cluster)
    for name in "ab":
        await cluster.nodes["d"].remove(name)
    await have_majority(cluster, "cde")


@pytest.mark.slow
@in_virtual_time
async def test_neither_half_gets_a_majority_by_a_new_node(cluster):
    await cluster.form("abcd")
    await anyio.sleep(5)
    cluster.part("abx", "cdy")
    await join(cluster, "x", "a")
    await join(cluster, "y", "c")
    await anyio.sleep(10)
    await wait_for_a(cluster, "cy")
    with pytest.raises(QuorumTimeoutError, match="c has not confirmed"):
        await have_majority(cluster, "x")


@pytest.mark.slow
@in_virtual_time
async def test_the_large_side_keeps_its_majority_when_nodes_join_it(cluster):
    await cluster.form("abc")
    await anyio.sleep(5)
    cluster.part("c", "abde")
    await join(cluster, "de", "a")
    await have_majority(cluster, "abde")


@pytest.mark.slow
@in_virtual_time
async def test_a_rollout_that_kills_two_members_in_turn_keeps_its_majority(cluster):
    await cluster.form("abcd")
    await anyio.sleep(5)
    await cluster.stop("a")
    await cluster.start("e", *"bcd")
    await anyio.sleep(10)
    await cluster.stop("b")
    await anyio.sleep(10)
    await have_majority(cluster, "cde")


@in_virtual_time
async def test_a_star_keeps_its_majority_if_its_first_leaf_is_lost_before_the_second_joins(cluster):
    await cluster.form("ba")
    await cluster.stop("a")
    await join(cluster, "c", "b")
    await have_majority(cluster, "bc")


@pytest.mark.slow
@in_virtual_time
async def test_a_leaf_of_a_new_star_keeps_its_majority_if_two_leaves_die_after_its_first_call(cluster):
    await cluster.start("a")
    await join(cluster, "bcde", "a")
    await have_majority(cluster, "e")
    await cluster.stop(*"bc")
    await anyio.sleep(10)
    await have_majority(cluster, "e")


@pytest.mark.slow
@in_virtual_time
async def test_a_larger_cluster_stores_no_witnesses(cluster, monkeypatch):
    monkeypatch.setattr(witnesses, "MEMBERS_MAX", 2)
    await cluster.form("abcd")
    await anyio.sleep(5)
    stored = (await cluster.stores["a"].remembered())[witnesses.WITNESSES]
    await join(cluster, "e", "a")
    await have_majority(cluster, "ae")
    assert (await cluster.stores["a"].remembered())[witnesses.WITNESSES] == stored
