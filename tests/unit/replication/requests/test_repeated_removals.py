"""A removal at a majority that has timed out is repeated with its id. It then removes or raises, and counts once."""

import tempfile
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import anyio
import pytest

from crdts import EWFlag, GCounter, LWWMap, ORMap, ORSet, RWSet, Text, Tree
from replication import Node, QuorumTimeoutError, RequestId, RequestIdError
from replication.asgi import SharedNode
from replication.transports.memory import MemoryNetwork
from tests.helpers.labels import Labels
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

ONCE = {"replicas": "majority", "request_id": "once"}
MISSED = "repeat only the removal, with a new id"


async def cut_off(cluster, crdt_type=ORSet, begin=lambda names: names.update(["ada", "bob"])):
    """Return the replicators of Europe and Asia. Both hold the key "k", and Asia reaches nobody."""
    eu, _, asia = [node.replicator for node in await cluster.form(["eu", "us", "asia"])]
    await eu.update("k", crdt_type, begin, replicas="all")
    cluster.part(["asia"], ["eu", "us"])
    return eu, asia


async def time_out(call) -> None:
    with pytest.raises(QuorumTimeoutError):
        await call(**ONCE)


async def heal(cluster) -> None:
    cluster.network.heal()
    await anyio.sleep(20)


def add(name):
    return lambda names: names.add(name)


def remove(name):
    return lambda names: names.remove(name)


def in_map(change):
    return lambda groups: groups.update("blocked", ORSet, change)


REMOVALS = {  # the type, the addition, and the removal; None deletes the key
    "set": (ORSet, add("bob"), remove("bob")),
    "flag": (EWFlag, EWFlag.enable, EWFlag.disable),
    "map": (ORMap, in_map(add("bob")), remove("blocked")),
    "set in a map": (ORMap, in_map(add("bob")), in_map(remove("bob"))),
    "own type": (Labels, lambda labels: labels.stick("bob"), lambda labels: labels.peel("bob")),
    "deleted set": (ORSet, add("bob"), None),
    "deleted counter": (GCounter, GCounter.increment, None),
    "deleted text": (Text, lambda text: text.insert(0, "bob"), None),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", REMOVALS)
@in_virtual_time
async def test_a_removal_that_has_missed_an_addition_is_refused_and_a_new_id_removes_it(cluster, name):
    crdt_type, addition, removal = REMOVALS[name]
    eu, asia = await cut_off(cluster, crdt_type, addition)
    call = partial(asia.delete, "k") if removal is None else partial(asia.update, "k", crdt_type, removal)
    await eu.update("k", crdt_type, addition, replicas="majority")
    await time_out(call)
    await time_out(call)
    await heal(cluster)
    for _ in range(2):
        with pytest.raises(RequestIdError, match=MISSED):
            await call(**ONCE)
    missed = (await eu.get("k", crdt_type, "all")).value
    await call(replicas="majority", request_id="again")
    assert (await eu.get("k", crdt_type, "majority")).value != missed


PARTLY_UNSEEN = {  # the type, how to add a name, and how to remove "ada" and "eve"
    "set": (ORSet, add, lambda names: names.difference_update(["ada", "eve"])),
    "set in which removals win": (RWSet, add, lambda names: names.difference_update(["ada", "eve"])),
    "intersection": (RWSet, add, lambda names: names.intersection_update([])),
    "map": (
        LWWMap,
        lambda name: lambda roles: roles.assign(name, 1),
        lambda roles: [roles.pop(name, None) for name in ("ada", "eve")],
    ),
    "tree": (
        Tree,
        lambda name: lambda tree: tree.add(name, "ada" if "ada" in tree else None),
        lambda tree: tree.delete("ada"),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PARTLY_UNSEEN)
@in_virtual_time
async def test_a_removal_that_has_skipped_an_unseen_element_is_refused(cluster, name):
    crdt_type, addition, removal = PARTLY_UNSEEN[name]
    eu, asia = await cut_off(cluster, crdt_type, addition("ada"))
    await eu.update("k", crdt_type, addition("eve"), replicas="majority")
    await time_out(call := partial(asia.update, "k", crdt_type, removal))
    await heal(cluster)
    assert "eve" in await asia.get("k", crdt_type, "majority")
    with pytest.raises(RequestIdError, match=MISSED):
        await call(**ONCE)


@pytest.mark.slow
@in_virtual_time
async def test_a_part_from_which_nothing_was_removed_is_changed_again_after_a_fetch(cluster):
    eu, asia = await cut_off(cluster, ORMap, in_map(add("ada")))
    await eu.update("k", ORMap, in_map(add("eve")), replicas="majority")
    await time_out(call := partial(asia.update, "k", ORMap, in_map(lambda names: names.difference_update(["eve"]))))
    await heal(cluster)
    await call(**ONCE)
    assert (await eu.get("k", ORMap, "majority")).value == {"blocked": {"ada"}}


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.slow
@pytest.mark.parametrize("unwanted", [["ada"], ["ada", "eve"]])
async def test_a_worker_tells_its_shared_node_whether_its_function_has_skipped_an_element(unwanted):
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", folder)  # for the socket, whose path must be short
        async with MemoryNetwork() as network:
            transports = {name: network.transport(name, address=name) for name in ("asia", "eu")}
            asia = SharedNode(Path(folder, "a.db"), replica_id="asia", transport=transports["asia"], peers=["eu"])
            async with Node.open("memory://", replica_id="eu", transport=transports["eu"]) as eu, asia.running():
                await asia.replicator.update("k", RWSet, add("ada"), replicas=2, timeout=60)
                network.cut("asia", "eu")
                await eu.replicator.update("k", RWSet, add("eve"))
                call = partial(asia.replicator.update, "k", RWSet, lambda names: names.difference_update(unwanted))
                await time_out(partial(call, timeout=0.05))
                network.heal()
                with pytest.raises(RequestIdError, match=MISSED) if "eve" in unwanted else nullcontext():
                    await call(**ONCE, timeout=60)
                assert (await asia.replicator.get("k", RWSet, "all", 60)).value == {"eve"}


@pytest.mark.slow
@pytest.mark.parametrize("key", ["k", "unknown"])
@in_virtual_time
async def test_a_removal_that_has_changed_nothing_runs_again_after_a_fetch(cluster, key):
    eu, asia = await cut_off(cluster)
    await eu.update(key, ORSet, add("eve"), replicas="majority")
    await time_out(call := partial(asia.update, key, ORSet, remove("eve")))
    cluster.network.heal()
    await call(**ONCE, timeout=60)
    assert "eve" not in await eu.get(key, ORSet, "majority")
    await eu.update(key, ORSet, add("eve"), replicas="all")
    await call(**ONCE)  # the second attempt has left the usual receipt
    assert "eve" in await eu.get(key, ORSet, "all")


@pytest.mark.slow
@in_virtual_time
async def test_a_removal_that_has_missed_nothing_counts_once_also_after_a_restart_and_further_own_changes(cluster):
    eu, asia = await cut_off(cluster)
    await time_out(partial(asia.update, "k", ORSet, first := lambda jobs: jobs.remove(min(jobs))))
    await cluster.stop("asia")
    asia = (await cluster.start("asia", "eu", "us")).replicator
    await asia.update("k", ORSet, add("eve"))
    await heal(cluster)
    await asia.update("k", ORSet, first, **ONCE)
    await eu.update("k", ORSet, first, replicas="majority", request_id=RequestId("once", age=30))
    assert (await eu.get("k", ORSet, "all")).value == {"bob", "eve"}


@pytest.mark.slow
@in_virtual_time
async def test_another_replica_refuses_the_repetition_too(cluster):
    eu, asia = await cut_off(cluster)
    await eu.update("k", ORSet, add("bob"), replicas="majority")
    await time_out(partial(asia.update, "k", ORSet, remove("bob")))
    cluster.network.heal()
    with pytest.raises(RequestIdError, match=MISSED):
        await eu.update(
            "k", ORSet, remove("bob"), replicas="majority", timeout=60, request_id=RequestId("once", age=30)
        )


@in_virtual_time
async def test_a_repetition_that_begins_while_the_first_attempt_fetches_is_refused(cluster):
    eu, asia = await cut_off(cluster)
    await eu.update("k", ORSet, add("bob"), replicas="majority")
    call = partial(asia.update, "k", ORSet, remove("bob"))

    async def attempt_and_heal():
        await time_out(call)
        cluster.network.heal()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(attempt_and_heal)
        await anyio.sleep(1)
        with pytest.raises(RequestIdError, match=MISSED):
            await call(**ONCE, timeout=60)


@pytest.mark.slow
@in_virtual_time
async def test_a_removal_of_what_an_uncommitted_update_has_added_counts_once(cluster):
    eu, asia = await cut_off(cluster)
    last = partial(asia.update, "k", ORSet, lambda jobs: jobs.remove(max(jobs)))

    async def add_first():
        with pytest.raises(QuorumTimeoutError):
            await asia.update("k", ORSet, add("eve"), replicas="majority")

    async with anyio.create_task_group() as tasks:  # together they leave the durable value as it was
        tasks.start_soon(add_first)
        tasks.start_soon(time_out, last)
    await heal(cluster)
    await last(**ONCE)
    assert (await eu.get("k", ORSet, "all")).value == {"ada", "bob"}


@pytest.mark.slow
@in_virtual_time
async def test_a_deletion_succeeds_if_the_key_is_gone_although_others_have_changed_it(cluster):
    eu, asia = await cut_off(cluster)
    await eu.delete("k", replicas="majority")
    await time_out(call := partial(asia.delete, "k"))
    await heal(cluster)
    await call(**ONCE)


@pytest.mark.slow
@in_virtual_time
async def test_an_edit_that_can_miss_nothing_succeeds_on_a_busy_key_and_counts_once(cluster):
    eu, asia = await cut_off(cluster, Text, lambda text: text.set("a cat"))
    await eu.update("k", Text, lambda text: text.insert(5, "s"), replicas="majority")
    await time_out(call := partial(asia.update, "k", Text, lambda text: text.delete(0)))
    await heal(cluster)
    await call(**ONCE)
    assert (await eu.get("k", Text, "all")).value == " cats"


@pytest.mark.slow
@in_virtual_time
async def test_a_removal_that_has_fetched_is_not_refused_after_later_changes(cluster):
    eu, asia = await cut_off(cluster)
    await heal(cluster)
    await asia.update("k", ORSet, remove("bob"), **ONCE)
    await eu.update("k", ORSet, add("bob"), replicas="all")
    await asia.update("k", ORSet, remove("bob"), **ONCE)
    assert "bob" in await eu.get("k", ORSet, "all")
