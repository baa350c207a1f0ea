"""A projection that moves between two concurrent events treats the open one as its old home would have."""

import pytest

from calliope.domain import ProjectionParkedError
from tests.unit.replication.homes.box_office import settle
from tests.unit.replication.homes.indexes import index, write
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


async def half_handled(cluster, rows: list[int], **options):
    """Return Lisbon and Oslo. Both have the open sale 1 before the sales 2 and 3, which Berlin has handled."""
    berlin, lisbon, oslo = await cluster.form(["berlin", "lisbon", "oslo"])
    await write(berlin, 0)
    await settle()
    cluster.part(["berlin"], ["lisbon", "oslo"])
    for node, seats in [(lisbon, 1), (berlin, 2), (berlin, 3)]:
        await write(node, seats)
    await index(berlin, rows, **options).catch_up()
    await settle()
    cluster.network.heal()
    await settle()
    return lisbon, oslo


@pytest.mark.slow
@pytest.mark.parametrize("failing", [[], [2], [3]])
@in_virtual_time
async def test_the_new_home_replays_the_stream_with_its_finished_events(cluster, failing):
    lisbon, _ = await half_handled(cluster, rows := [])
    await (moved := index(lisbon, rows, failing=[*failing])).take_over(resume=True)
    await moved.catch_up()
    assert rows == [0, 1, 2, 3]


@pytest.mark.slow
@in_virtual_time
async def test_without_a_replay_each_further_home_parks_the_open_event(cluster):
    for node in await half_handled(cluster, rows := [], replays=False):
        await (moved := index(node, rows, replays=False)).take_over(resume=True)
        with pytest.raises(ProjectionParkedError, match="gets a concurrent event"):
            await moved.catch_up()
        await settle()
    assert rows == [0, 2, 3]


@pytest.mark.slow
@in_virtual_time
async def test_a_projection_that_does_not_depend_on_the_order_handles_only_the_open_event(cluster):
    options = {"replays": False, "depends_on_order": False}
    lisbon, _ = await half_handled(cluster, rows := [], **options)
    await (moved := index(lisbon, rows, **options)).take_over(resume=True)
    await moved.catch_up()
    assert rows == [0, 2, 3, 1]
