"""Stories that measure bytes: what a waiting task takes, what it leaves behind, and what a long read holds."""

import asyncio

from crdts import GCounter
from tests.growth.bench import quiet
from tests.growth.parts import (
    Added,
    drain,
)

WAVE = 20
"""How many tasks wait at a time."""


async def waiting_tasks(wait, bench, size):
    """Each task waits for something of its own, so anything that is kept by name grows with their number."""
    node = await bench.enter(bench.node())

    async def come(numbers):
        bench.tasks = [asyncio.ensure_future(wait(node, number)) for number in numbers]
        await quiet()

    for number in range(WAVE + size):  # the cache keeps the keys that were read, up to a limit of its own
        await node.replicator.get(f"user/{number}/cart", GCounter)
    await come(range(WAVE))  # the first ones load modules and start threads
    await bench.cancel()
    with bench.memory("left behind by all"):
        for first in range(WAVE, WAVE + size, WAVE):
            await come(range(first, first + WAVE))
            await bench.cancel()
    with bench.memory("one that waits", size):
        await come(range(size))


async def long_read(bench, size):
    journal = await bench.enter(bench.journal())
    stream = journal.event_stream("long", Added)
    await stream.persist([Added(0)])
    await drain(stream.records())
    for first in range(0, size, 500):
        await stream.persist([Added(number) for number in range(first, first + 500)])
    with bench.memory("the peak of a query", is_peak=True):
        await drain(stream.records())
