"""Removals and the sync state work with more members and keys than a greeting, a fact or a page holds."""

from dataclasses import replace
from functools import partial

import anyio
import pytest

from crdts import GCounter
from replication import node as node_module
from replication.core.links.peer_reports import confirmed_in
from replication.engine import greeting
from replication.keys.machinery import KeyMachinery
from replication.operation import confirmations, unsynced
from tests.unit.replication.nodes.operation.clusters import Cluster, add, in_virtual_time, removed

pytestmark = pytest.mark.slow


async def replace_members_while_x_is_dead(cluster: Cluster, *replacements: str) -> None:
    """Let members leave for new ones. A replacement names the old member, the new one, and the peer of the new one."""
    cluster.settings = replace(cluster.settings, remove_silent_after_seconds=40, report_silent_after_seconds=40)
    await cluster.form("abx")
    await cluster.stop("x")
    for old, new, peer in replacements:
        await add(await cluster.start(new, peer), new, replicas=3)
        await cluster.nodes[old].leave()
        await cluster.stop(old)


@in_virtual_time
async def test_a_witness_removes_a_dead_member_although_no_greeting_can_name_the_witnesses(cluster, monkeypatch):
    monkeypatch.setattr(greeting, "WITNESSES_BYTES_MAX", 1)
    await replace_members_while_x_is_dead(cluster, "adb")
    await anyio.sleep(90)
    assert await removed(cluster.nodes["d"]) == {"a", "x"}


@in_virtual_time
async def test_newcomers_that_got_no_witnesses_ask_the_operator_to_remove_a_dead_member(cluster, monkeypatch, caplog):
    monkeypatch.setattr(greeting, "WITNESSES_BYTES_MAX", 1)
    await replace_members_while_x_is_dead(cluster, "adb", "bed")
    caplog.clear()
    await anyio.sleep(90)
    assert await removed(cluster.nodes["e"]) == {"a", "b"}
    assert any("member x has been silent" in line and "remove it" in line for line in caplog.messages)


@in_virtual_time
async def test_of_many_members_the_one_with_the_newest_confirmation_is_remembered(cluster, monkeypatch):
    monkeypatch.setattr(confirmations, "STORED_REPORTS_MAX", 1)
    a, *_ = await cluster.form("abcd")
    await add(a, "for all", replicas=4)
    await cluster.stop("b", "d")
    await add(a, "only for c", replicas=2)
    await cluster.stop("a", "c")

    a = await cluster.start("a")
    assert confirmed_in(await cluster.stores["a"].remembered()).keys() == {"c"}
    assert not await a.unsynced()


@in_virtual_time
async def test_unsynced_keys_are_found_on_every_page_of_the_states(cluster, monkeypatch):
    monkeypatch.setattr(unsynced, "PAGE_KEYS", 2)
    monkeypatch.setattr(node_module, "KeyMachinery", partial(KeyMachinery, log_kept_bytes=0))
    device = await cluster.start("device")
    for key in "abcde":
        await device.replicator.update(key, GCounter, GCounter.increment)
    await anyio.sleep(10)
    await device.replicator.checkpoint()

    assert cluster.stores["device"].floor == cluster.stores["device"].vector
    assert (await device.unsynced()).keys == set("abcde")
