"""Nodes that lack CPU time do not take each other for lost: more connections would only add to their load."""

import asyncio

import anyio
import pytest

from replication import Settings
from tests.unit.replication.nodes.operation.clusters import Cluster, add, in_virtual_time

pytestmark = pytest.mark.slow

TURN_SECONDS = 0.3
"""How long each turn of the event loop takes. News of one device needs more than three seconds to reach another."""


async def take_time() -> None:
    while True:
        asyncio.get_running_loop().now += TURN_SECONDS
        await asyncio.sleep(0)


@in_virtual_time
async def test_an_overloaded_star_stays_a_star_until_its_centre_is_lost(cluster: Cluster):
    cluster.settings = Settings()
    await cluster.start("centre")
    devices = [await cluster.start(name, "centre") for name in "abcd"]
    await add(devices[0], "first", replicas=5)
    await anyio.sleep(5)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(take_time)
        await anyio.sleep(120)
        assert [set(device.peers) for device in devices] == [{"centre"}] * 4
        await cluster.stop("centre")
        await anyio.sleep(120)
        assert all(device.peers for device in devices)
        tasks.cancel_scope.cancel()
    await add(devices[0], "second", replicas=4)
