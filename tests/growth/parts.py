"""What the stories of the growth tests store and do."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta

from calliope.domain import (
    Decider,
    InMemory,
    Process,
    ProcessManager,
    Projection,
    Rejection,
)
from crdts import GCounter
from replication.records import Records
from replication.transports.memory import MemoryNetwork
from tests.growth.bench import quiet

LONG = 600.0
"""A timeout that never decides a test."""

DAY = timedelta(days=1)


@dataclass
class Added:
    number: int


@dataclass
class Rare:
    number: int


@dataclass
class Missed:
    number: int


@dataclass
class Item:
    name: str
    stock: int = 0


def decide(number, _state):
    if number < 0:
        raise Rejection("only additions are allowed")
    return Added(number)


SUM = Decider[int, int, Added](0, decide, lambda state, event: state + event.number)


def adding(journal, stream_id="busy", tag="busy"):
    stream = journal.event_stream(stream_id, Added)
    return lambda number: stream.persist(Added(number), tags=[tag])


def counting(node, key="busy", **options):
    return lambda number: node.replicator.update(key.format(number), GCounter, GCounter.increment, **options)


def projection(journal, name, kind, handler=lambda _record, _view: None):
    made = Projection(name, journal, InMemory(dict))
    made.on(kind)(handler)
    return made


def saga(journal, react):
    async def deliver(*_arguments, **_options):
        pass

    process = Process[int, Added | Missed](0, lambda record: str(record.data.number), react, lambda state, _: state + 1)
    return ProcessManager(journal, "saga", process, events=Added | Missed, commands=Rare, deliver=deliver)


async def items(bench):
    node = await bench.enter(bench.node())
    records = await bench.enter(Records.open(node, bench.folder / "index"))
    return records, await records.collection("items", Item)


async def edit(collection, record_id):
    async with collection.edit(record_id, timeout=LONG) as item:
        item.stock += 1


async def pair(bench):
    network = await bench.enter(MemoryNetwork())
    first, second = await bench.enter(bench.node("a", network)), await bench.enter(bench.node("b", network, ["a"]))
    await counting(second, replicas=2, timeout=LONG)(0)
    return network, first, second


async def rested(node):
    """Return when a node has finished the upkeep that its last writes have caused."""
    position = None
    while position != node.journal.store.log_tail.position:
        position = node.journal.store.log_tail.position
        await node.replicator.checkpoint()
        await asyncio.sleep(0.7)  # deleted keys are forgotten in rounds
        await quiet()


async def fill(call, count):
    for start in range(0, count, 500):
        await asyncio.gather(*map(call, range(start, min(count, start + 500))))


async def drain(source):
    async for _ in source:
        pass


async def listed(source):
    return [each async for each in source]
