"""A value that outlives a deletion keeps its expiry time. A value that follows a deletion gets no older time."""

import time

import anyio
import pytest

from crdts import ORSet
from tests.unit.replication.nodes.operation.clusters import add, elements, in_virtual_time

HOUR = 3600


async def add_for_an_hour(node, element, replicas=1):
    await node.replicator.update("set", ORSet, lambda value: value.add(element), replicas=replicas, expires_after=HOUR)


async def renewed_while_cut_off(cluster, *, with_value: bool):
    """Let a renew a key of which b and c know the old time. Return these two."""
    a, b, c = await cluster.form("abc")
    await anyio.sleep(10)
    await a.replicator.delete("set")
    await add_for_an_hour(a, "old", "all")
    cluster.part("a", "bc")
    await (add_for_an_hour(a, "new") if with_value else a.replicator.expire("set", HOUR))
    time.sleep(0.002)  # noqa: ASYNC251 - the wall clock decides between times, and it is not virtual
    return b, c


async def outcome(cluster) -> tuple[set[str], bool]:
    """Heal the network. Return the value on which all nodes agree, and whether it expires."""
    cluster.network.heal()
    await anyio.sleep(30)
    nodes = cluster.nodes.values()
    [first, *others] = [(await elements(node), await node.replicator.expiry("set") is not None) for node in nodes]
    assert others == [first, first]
    return first


DELETIONS = {
    "delete": lambda keys: keys.delete("set"),
    "if unchanged": lambda keys: keys._write_path.delete_by("set", ORSet.type_name, ORSet.clear),
}


@pytest.mark.slow
@pytest.mark.parametrize("deletion", DELETIONS)
@in_virtual_time
async def test_a_value_that_outlives_a_deletion_keeps_its_time(cluster, deletion):
    b, _ = await renewed_while_cut_off(cluster, with_value=True)
    await DELETIONS[deletion](b.replicator)
    assert await b.replicator.expiry("set") is None
    await b.replicator.update("set", ORSet, lambda _: None)  # this writes no value, so it cancels nothing
    assert await outcome(cluster) == ({"new"}, True)
    await add(b, "further")
    assert await outcome(cluster) == ({"new", "further"}, True)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["at once", "in the same commit", "on another node", "after a restart", "later"])
@in_virtual_time
async def test_a_value_that_follows_a_deletion_gets_no_older_time(cluster, moment):
    b, c = await renewed_while_cut_off(cluster, with_value=False)
    if moment == "in the same commit":
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(b.replicator.delete, "set")
            tasks.start_soon(add, b, "permanent")
    else:
        await b.replicator.delete("set", replicas=2)
        if moment == "after a restart":
            await cluster.stop("b")
            b = await cluster.start("b", "c")
        if moment == "later":
            assert await outcome(cluster) == (set(), True)
        await add(c if moment == "on another node" else b, "permanent")
    assert await outcome(cluster) == ({"permanent"}, False)
