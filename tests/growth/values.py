"""Stories with a value of `size` entries, of which a call reads or changes one."""

import asyncio
from contextlib import aclosing
from decimal import Decimal
from itertools import count, islice
from uuid import UUID

from crdts import RGA, GCounter, LWWMap, ORSet, RWSet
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


def uuid_of(number):
    return UUID(int=number)


def decimal_of(number):
    """Return an element that could equal one of another type, so that a comparison must look for twins."""
    return number + Decimal("0.1")


TYPED_ADDITIONS = [
    (ORSet, ORSet.add, uuid_of),
    (RWSet, RWSet.add, decimal_of),
    (RGA, RGA.append, uuid_of),
    (LWWMap, assign_in, decimal_of),
]


async def followed_typed_elements(bench, size):
    keys = (node := await bench.enter(bench.node())).replicator

    async def measure(key, crdt_type, add, element):
        numbers = count()

        def extend(length):
            def change(value):
                for number in islice(numbers, length):
                    add(value, element(number))

            return keys.update(key, crdt_type, change)

        async def add_and_follow(_):
            await extend(1)
            await anext(updates)

        await extend(size)
        await rested(node)
        async with aclosing(aiter(keys.updates(key))) as updates:
            await anext(updates)
            await add_and_follow(0)  # the first comparison reads all elements
            await bench.each(key, add_and_follow, 3)

    for crdt_type, add, element in TYPED_ADDITIONS:
        await measure(crdt_type.__name__, crdt_type, add, element)


async def wait_for_ever(keys):
    await keys.wait_until("large", lambda _: False)
