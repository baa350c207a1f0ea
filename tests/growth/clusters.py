"""Stories in which a cluster has `size` members, ended logs, or entries that a member lacks."""

import asyncio
from datetime import timedelta

from crdts import VersionVector
from replication.transports.memory import MemoryNetwork
from tests.growth.bench import IDLE_SCALE, IDLE_SECONDS, REPEATS
from tests.growth.parts import (
    LONG,
    counting,
    fill,
    pair,
    rested,
)


async def members(bench, size):
    """All members run in this process, so the figures are divided by their number."""
    network = await bench.enter(MemoryNetwork())
    nodes = [await bench.enter(bench.node(f"n{number}", network, ["n0"][:number])) for number in range(size)]
    await asyncio.gather(*[counting(node, replicas=size, timeout=LONG)(0) for node in nodes])
    await asyncio.sleep(2)
    with bench.counting("idle second, each member", IDLE_SECONDS * size, scale=IDLE_SCALE):
        await asyncio.sleep(IDLE_SECONDS)
    with bench.counting("write, each member", REPEATS * size):
        for number in range(REPEATS):
            token = await counting(nodes[2])(number)
            for node in nodes:
                await node.replicator.wait_until_version(token)


async def ended_logs(bench, size):
    for name in "ab":
        async with bench.journal(name) as journal:
            await journal.store.install_snapshot(VersionVector({f"old~{number:08x}": 1 for number in range(size)}))
    _, _, node = await pair(bench)
    await asyncio.sleep(2)
    await bench.each("write at both", counting(node, replicas=2, timeout=LONG))
    await bench.each("sync", lambda _: node.sync(LONG), 5)
    await bench.checkpoint()
    await bench.idle()


async def absent_member(bench, size):
    """Deleted and expired keys stay until all members are back."""
    network, _, node = await pair(bench)
    network.cut("a", "b")

    async def delete(number):
        await counting(node, "deleted/{}")(number)
        await node.replicator.delete(f"deleted/{number}")
        await counting(node, "expired/{}")(number)
        await node.replicator.expire(f"expired/{number}", timedelta(seconds=0.01))

    await fill(delete, size)
    await rested(node)
    await bench.each("delete and expire", lambda number: delete(size + number))
    await rested(node)
    await bench.idle(seconds=10)  # expired keys are examined once in this time


async def backlog(bench, size):
    network, first, second = await pair(bench)
    network.cut("a", "b")
    for number in range(size):  # one by one, so that each is an entry
        await counting(first, "a{}")(number % 100)
        await counting(second, "b{}")(number % 100)
    await rested(second)
    await bench.each("update while cut off", counting(second))
    await bench.each("sync_status", lambda _: second.sync_status())
    await rested(second)
    await bench.idle()
    network.heal()
    with bench.counting("catch up, each entry", 2 * size):
        await second.sync(LONG)
