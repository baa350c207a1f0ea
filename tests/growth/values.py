"""Stories with a value of `size` entries, of which a call reads or changes one."""

import asyncio

from crdts import GCounter
from tests.growth.parts import (
    drain,
    fill,
    rested,
)


def count_in(entries, key):
    entries.update(key, GCounter, GCounter.increment)


def assign_in(entries, key):
    entries.assign(key, entries.get(key, 0) + 1)


async def large_value(crdt_type, change, bench, size):
    keys = (node := await bench.enter(bench.node())).replicator

    def update(number):
        return keys.update("large", crdt_type, lambda value: change(value, f"entry {number}"))

    await fill(update, size)
    await rested(node)
    await bench.each("update", update, 5)
    await bench.each("get", lambda _: keys.get("large", crdt_type), 5)
    for name, follow in [("updates", drain(keys.updates("large"))), ("wait_until", wait_for_ever(keys))]:
        bench.tasks = [asyncio.ensure_future(follow)]
        await bench.each(f"update beside {name}", update, 5)
        await bench.cancel()


async def wait_for_ever(keys):
    await keys.wait_until("large", lambda _: False)
