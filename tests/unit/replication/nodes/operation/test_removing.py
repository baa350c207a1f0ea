"""Which replica may remove which: none after its own removal, and also old members that a moved journal brings."""

import pytest

from calliope.inspection import remains_of
from crdts import GCounter
from replication import Node
from tests.helpers.waiting import until
from tests.unit.replication.http_api.http_nodes import api_of, two_apis

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


async def test_a_removed_replica_removes_no_member():
    async with two_apis() as (berlin, lisbon):
        await lisbon.do("n", "GCounter", "increment", replicas=2, timeout=30)
        await lisbon.node.leave(30)
        assert "'lisbon' was removed" in (await lisbon.delete("/members/berlin", 503))["error"]
        assert [each.replica_id for each in await lisbon.node.members() if each.state == "removed"] == ["lisbon"]
        await berlin.delete("/members/lisbon")


def node_in(folder, name: str, **options) -> Node:
    return Node.open(folder / f"{name}.db", replica_id=name, keys=folder / f"{name}-keys.db", **options)


async def meet_in_staging(folder) -> None:
    async with (
        node_in(folder, "stays", cluster="staging", listen="127.0.0.1:0") as stays,
        node_in(folder, "moves", cluster="staging", peers=[stays.address]) as moves,
    ):
        await moves.replicator.get("n", GCounter, replicas=2, timeout=30)


async def test_an_old_member_that_erasures_wait_for_can_be_removed_after_a_move(tmp_path):
    await meet_in_staging(tmp_path)
    async with node_in(tmp_path, "moves", cluster="shop", move_from="staging") as node, api_of(node) as api:
        await node.journal.forget("17")
        assert (await remains_of(node.journal, "17")).replicas == ("stays",)
        await api.delete("/members/unknown", 404)
        await api.delete("/members/stays")
        assert (await node.wait_until_forgotten("17", timeout=30)).removed_replicas == ("stays",)


async def test_a_namesake_of_a_replica_that_the_old_cluster_removed_says_that_it_gets_no_keys(tmp_path, caplog):
    await meet_in_staging(tmp_path)
    async with node_in(tmp_path, "moves", cluster="staging") as node:
        await node.remove("stays")
    (tmp_path / "shop").mkdir()
    async with (
        node_in(tmp_path / "shop", "stays", cluster="shop", listen="127.0.0.1:0") as namesake,
        node_in(tmp_path, "moves", cluster="shop", move_from="staging", peers=[namesake.address]),
    ):
        await until(lambda: "replica stays exchanges no keys" in caplog.text, seconds=30)
