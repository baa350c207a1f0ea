"""A peer whose first messages are held up has lost nothing, although other members have newer news of it."""

import anyio
import pytest

from calliope.stores.memory import MemoryStore
from crdts import GCounter
from replication import Node
from tests.simulation.node_stories import copy_of
from tests.simulation.regions import Regions, in_regions

pytestmark = pytest.mark.slow


async def keep_counting(node: Node) -> None:
    while True:
        await node.replicator.update("visits", GCounter, GCounter.increment)
        await anyio.sleep(0.1)


async def until_connected(regions: Regions, node: Node) -> None:
    """Let each message of "us-1" reach the node up to two seconds late, until they are connected."""
    while True:
        regions.stalled_until["us-1", node.replica_id] = anyio.current_time() + 2
        await anyio.sleep(3)
        if len(node.peers) == 2:
            return


@pytest.mark.parametrize("fault", ["restart", "partition"])
def test_a_stalled_greeting_is_no_sign_of_a_lost_disk(caplog, fault):
    async def story(regions: Regions) -> None:
        store = MemoryStore()
        busy = await regions.node("us-1", "asia-1")
        await regions.node("asia-1", "us-1")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(keep_counting, busy)
            async with regions.opening("eu-1", "us-1", "asia-1", store=store) as node:
                await anyio.sleep(8)
                if fault == "partition":
                    regions.network.cut("eu-1", "us-1")
                    await anyio.sleep(0.5)
                    regions.network.heal()
                    await until_connected(regions, node)
            if fault == "restart":
                async with regions.opening("eu-1", "us-1", "asia-1", store=copy_of(store)) as node:
                    await until_connected(regions, node)
            tasks.cancel_scope.cancel()

    in_regions(story)
    assert not [message for message in caplog.messages if "lost its disk" in message]
