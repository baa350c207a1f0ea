"""Calls in a worker of a `SharedNode` whose node runs in another process."""

import asyncio
import multiprocessing
import socket
from collections.abc import Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from itertools import batched, count
from typing import NamedTuple

from benchmarks.interfaces.measuring import Comparison, expect
from benchmarks.interfaces.values import (
    LISTED_CARDS,
    NAMED_CARDS,
    SETTINGS,
    Key,
    new_order,
)
from replication import Node
from replication.asgi import SharedNode
from replication.records import Records

PROCESSES = multiprocessing.get_context("spawn")


def shared_node(folder):
    return SharedNode(folder / "shared.db", replica_id="office", index=folder / "shared.index")


def run_node(folder, orders, echoes):
    """Run the node, echo what comes over a socket, and carry out updates as another worker."""

    async def echo():
        reader, writer = await asyncio.open_unix_connection(sock=echoes)
        while data := await reader.read(4096):
            writer.write(data)

    async def serve():
        shared = shared_node(folder)
        async with shared.running():
            await shared.replicator.find("none")  # it is elected now
            echoing = asyncio.create_task(echo())
            orders.send("ready")
            while order := await asyncio.to_thread(orders.recv):
                await shared.replicator.update(*order)
                orders.send("done")
            echoing.cancel()

    asyncio.run(serve())


class Worker(NamedTuple):
    shared: SharedNode
    update_elsewhere: Callable[..., Awaitable[None]]
    echo: Callable[[], Awaitable[None]]


@asynccontextmanager
async def worker(folder):
    (orders, their_orders), (echoes, their_echoes) = PROCESSES.Pipe(), socket.socketpair()
    process = PROCESSES.Process(target=run_node, args=(folder, their_orders, their_echoes))
    process.start()
    their_orders.close()
    their_echoes.close()
    reader, writer = await asyncio.open_unix_connection(sock=echoes)

    async def update_elsewhere(*order):
        orders.send(order)
        await asyncio.to_thread(orders.recv)

    async def echo():
        writer.write(b"." * 64)
        await reader.readexactly(64)

    try:
        await asyncio.to_thread(orders.recv)
        async with (shared := shared_node(folder)).running():
            yield Worker(shared, update_elsewhere, echo)
    finally:
        writer.close()
        process.kill()
        process.join()
        orders.close()


async def large_and_small(shape, size, scene):
    here = await scene.stack.enter_async_context(worker(scene.folder))
    return here, [
        await Key(f"size-{each}", shape, each).fill(here.update_elsewhere) for each in (scene.count(size, 11), 10)
    ]


async def worker_get(shape, size, scene):
    """Another worker changes the key before every fifth `get`."""
    here, keys = await large_and_small(shape, size, scene)

    async def side(key, watch):
        for _ in range(4):
            await here.update_elsewhere(key.name, key.type, key.change())
            with watch(5):
                values = [await here.shared.replicator.get(key.name, key.type) for _ in range(5)]
            key.change(stays=False)(values[0])  # each is a copy of its own
        key.check(values[1], "get")

    return [partial(side, key) for key in keys]


async def worker_update(shape, size, scene):
    """Another worker changes the key before every fifth update."""
    here, keys = await large_and_small(shape, size, scene)

    def checked_change(key, change, value):
        key.check(value, "the value that an update gets")
        change(value)

    async def side(key, watch):
        update = partial(here.shared.replicator.update, key.name, key.type)
        for _ in range(3):
            await here.update_elsewhere(key.name, key.type, key.change())
            changes = [key.change() for _ in range(5)]
            with watch(5):
                for change in changes:
                    await update(change)
        await here.update_elsewhere(key.name, key.type, key.change())
        await update(partial(checked_change, key, change := key.change(stays=False)))
        change(key.model)

    return [partial(side, key) for key in keys]


async def worker_updates(shape, size, scene):
    """This worker changes the key and follows it."""
    here, keys = await large_and_small(shape, size, scene)

    async def side(key, watch):
        async with aclosing(aiter(here.shared.replicator.updates(key.name, key.type))) as updates:
            first, earlier = await anext(updates), key.model.value
            changes = [key.change() for _ in range(10)]
            with watch(10):
                for change in changes:
                    await here.shared.replicator.update(key.name, key.type, change)
                    last = await anext(updates)
        key.check(last.value, "the last update")
        expect(first.value.value, earlier, "an earlier update")

    return [partial(side, key) for key in keys]


async def worker_get_small(shape, size, scene):
    here = await scene.stack.enter_async_context(worker(scene.folder))
    node = await scene.stack.enter_async_context(Node.open(scene.folder / "alone.db", replica_id="alone"))

    async def side(key, replicator, update, echoes, watch):
        for _ in range(10):
            await update(key.name, key.type, key.change())
            with watch(20):
                for _ in range(20):
                    value = await replicator.get(key.name, key.type)
                    if echoes:
                        await here.echo()
            key.check(value, "get")

    ways = (here.shared.replicator, here.update_elsewhere, False), (node.replicator, node.replicator.update, True)
    return [partial(side, await Key("small", shape, size).fill(way[1]), *way) for way in ways]


async def worker_record_get(new_record, scene):
    here = await scene.stack.enter_async_context(worker(scene.folder))
    node = await scene.stack.enter_async_context(Node.open(scene.folder / "alone.db", replica_id="alone"))
    alone = await scene.stack.enter_async_context(Records.open(node, scene.folder / "alone.index"))
    record_count = scene.count(200, 10)
    numbers = count(record_count)

    async def side_of(records, *, echoes):
        collection = await records.collection("things", type(new_record(0)))
        wanted = {f"id-{number}": new_record(number) for number in range(record_count)}
        await collection.insert_many(wanted)

        async def side(watch):
            wanted["id-7"], was, found = new_record(next(numbers)), wanted["id-7"], {}
            await collection.replace("id-7", wanted["id-7"], was=was)
            with watch(len(wanted)):
                for record_id in wanted:
                    found[record_id] = await collection.get(record_id)
                    if echoes:
                        await here.echo()
            expect(found, wanted, "records")

        return side

    return await side_of(here.shared.records, echoes=False), await side_of(alone, echoes=True)


async def worker_prefix(shape, key_count, scene):
    """A new follower gets the present values of many small keys."""
    key_count = scene.count(key_count, 10)
    here = await scene.stack.enter_async_context(worker(scene.folder))
    node = await scene.stack.enter_async_context(Node.open(scene.folder / "alone.db", replica_id="alone"))

    async def side_of(replicator):
        keys = [Key(f"many/{number}", shape, 3) for number in range(key_count)]
        for some in batched(keys, 20, strict=False):
            await asyncio.gather(*(key.fill(replicator.update) for key in some))

        async def side(watch):
            await replicator.update(keys[7].name, shape.type, keys[7].change())
            with watch(key_count):
                updates = await replicator.updates(prefix="many/").take(key_count).run_collect()
            found = {update.key: update.value.value for update in updates}
            expect(found, {key.name: key.model.value for key in keys}, "the present values")

        return side

    return await side_of(here.shared.replicator), await side_of(node.replicator)


SMALL, ECHO = "the same with 10 entries", "on a Node, and a socket echo"

COMPARISONS = [
    Comparison("worker_get_map", "A worker reads a large map", SMALL, 2.5, partial(worker_get, NAMED_CARDS, 2000)),
    Comparison("worker_update_map", "A worker updates a large map", SMALL, 2.5, partial(worker_update, SETTINGS, 4000)),
    Comparison(
        "worker_update_list", "A worker updates a long list", SMALL, 2.5, partial(worker_update, LISTED_CARDS, 2000)
    ),
    Comparison(
        "worker_updates_map",
        "A worker updates and follows a large map",
        SMALL,
        3,
        partial(worker_updates, SETTINGS, 4000),
    ),
    Comparison("worker_get_small", "A worker reads a small key", ECHO, 7, partial(worker_get_small, SETTINGS, 5)),
    Comparison("worker_record_get", "A worker reads a record", ECHO, 6.5, partial(worker_record_get, new_order)),
    Comparison(
        "worker_prefix",
        "A worker follows a prefix, for each key",
        "on a Node",
        3.5,
        partial(worker_prefix, SETTINGS, 500),
    ),
]
