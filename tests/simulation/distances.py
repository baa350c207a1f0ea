"""What replication costs across regions, each figure beside its physical limit. Tests and a benchmark run the rows."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from tempfile import TemporaryDirectory
from typing import NamedTuple

import anyio

from crdts import GCounter
from replication import Node
from replication.records import File, Records
from tests.simulation.regions import (
    EVENT_BYTES,
    ROUND_TRIP_SECONDS,
    Regions,
    assign,
    round_trips,
    stream_of,
    transfer_limit,
    value_of,
)


@dataclass
class Job:
    photo: File


async def crossings(count: int, regions: Regions, *, reads: bool = False) -> float:
    """Return how often the content of a write leaves a region. All nodes write, or one does while all read."""

    async def keep_reading(node):
        while True:
            await anyio.sleep(regions.noise.uniform(0.5, 1.5))
            await value_of(node, "open", replicas="majority")

    nodes = await regions.mesh(count)
    writers, before = nodes[:1] if reads else nodes, regions.crossed_bytes
    each = 240 // len(writers)
    async with anyio.create_task_group() as readers:
        for node in nodes if reads else ():
            readers.start_soon(keep_reading, node)
        async with anyio.create_task_group() as tasks:
            for node in writers:
                tasks.start_soon(regions.write, node, each, 0.025 if reads else 0.1)
        await anyio.sleep(3 * ROUND_TRIP_SECONDS)
        readers.cancel_scope.cancel()
    for node in nodes:
        for writer in writers:
            assert len(await stream_of(node, f"of-{writer.replica_id}").query().run_collect()) == each
    return (regions.crossed_bytes - before) / (240 * EVENT_BYTES)


async def increment(node: Node, key: str, _value: object, **options) -> None:
    await node.replicator.update(key, GCounter, GCounter.increment, **options)


async def slowest_majority(update: Callable[..., Awaitable[object]], regions: Regions) -> float:
    first, *others = await regions.mesh(6)
    times = []
    async with anyio.create_task_group() as tasks:
        for node in others:
            tasks.start_soon(regions.write, node, 1_000, 0.1)
        for number in range(25):
            await anyio.sleep(regions.noise.uniform(0, 0.1))
            times.append(await round_trips(update(first, "k", number, replicas="majority")))
        tasks.cancel_scope.cancel()
    return max(times)


async def beside_a_stall(updates: slice, regions: Regions) -> float:
    """Time increments at "all" that depend on the writes of a node whose link to the third one stalls."""
    earlier, later, receiver = await regions.mesh(3)
    regions.stalled_until[earlier.replica_id, receiver.replica_id] = anyio.current_time() + 12
    times = []
    for number in range(4):
        await later.replicator.wait_until_version(await assign(earlier, "question", number))
        times.append(await round_trips(increment(later, "answer", number, replicas="all")))
        assert await value_of(receiver, "question") == number
    return max(times[updates])


async def beside_a_thin_link(regions: Regions) -> float:
    """Time an increment at "all" that depends on 5 MB, whose writer reaches the third node at 1 Mbit/s."""
    europe, america, asia = await regions.mesh(3)
    regions.rates[asia.replica_id, america.replica_id] = 125_000
    await regions.write(asia, 250, 0, size=20_000)
    await europe.replicator.wait_until_version(await assign(asia, "last", 1))
    return await round_trips(increment(europe, "answer", 1, replicas="all", timeout=100))


async def copies_of_a_backlog(regions: Regions) -> float:
    nodes = await regions.mesh(4, ["eu"])
    async with anyio.create_task_group() as tasks:
        for node in nodes:
            tasks.start_soon(regions.write, node, 200, 0.01, 10_000)
    await joining(regions, *[node.replica_id for node in nodes])
    await anyio.sleep(2)
    return regions.crossed_bytes / 8e6


async def joining(regions: Regions, *peers: str) -> float:
    return await round_trips((await regions.node("us-1", *peers)).sync(1_000))


async def keys(byte_count: int, size: int, regions: Regions) -> float:
    await regions.fill(await regions.node("eu-1"), byte_count, size)
    return await joining(regions, "eu-1")


async def keys_beside_writes(regions: Regions) -> float:
    await regions.fill(old := await regions.node("eu-1"), 8_000_000)
    new = await regions.node("us-1", "eu-1")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(regions.write, old, 100_000, 0.02, 20_000)
        result = await round_trips(new.replicator.wait_until("m/000000", lambda _: True, 45))
        tasks.cancel_scope.cancel()
    return result


async def events(regions: Regions) -> float:
    await regions.write(await regions.node("eu-1"), 2_500, 0, size=20_000)
    return await joining(regions, "eu-1")


async def files(count: int, size: int, regions: Regions) -> float:
    async def all_arrive():
        while not all(map(new.files.has, added)):  # noqa: ASYNC110 - the time is virtual
            await anyio.sleep(ROUND_TRIP_SECONDS / 4)

    with TemporaryDirectory() as folder:
        async with regions.opening("eu-1", files=f"{folder}/old") as old:
            async with Records.open(old, f"{folder}/index.db") as records:
                added = [await old.files.add(regions.noise.randbytes(size)) for _ in range(count)]
                await (await records.collection("jobs", Job)).insert([Job(file) for file in added])
            async with regions.opening("us-1", "eu-1", files=f"{folder}/new", keep_files=True) as new:
                return await round_trips(all_arrive())


class Row(NamedTuple):
    """How a figure is measured, the least that it can be, and the most that the tests allow."""

    measure: Callable[[Regions], Awaitable[float]]
    limit: float
    allowed: float


ROWS = {
    "crossings of a write: 6 nodes": Row(partial(crossings, 6), 4, 4.8),
    "crossings of a write: 12 nodes": Row(partial(crossings, 12), 8, 10),
    "crossings of a write: 6 nodes that read at a majority": Row(partial(crossings, 6, reads=True), 4, 4.8),
    "copies of a backlog: a newcomer with four peers": Row(copies_of_a_backlog, 1, 1.2),
    "round trips: the slowest majority increment": Row(partial(slowest_majority, increment), 1, 1.1),
    "round trips: the slowest majority update that fetches": Row(partial(slowest_majority, assign), 2, 2.1),
    "round trips: the first update beside a stalled link": Row(partial(beside_a_stall, slice(1)), 1, 4),
    "round trips: later updates beside a stalled link": Row(partial(beside_a_stall, slice(1, None)), 1, 1.1),
    "round trips: an update beside a thin link": Row(beside_a_thin_link, transfer_limit(5e6) - 1, 20),
    "round trips: 50 MB of keys": Row(partial(keys, 50_000_000, 20_000), transfer_limit(50e6), 36),
    "round trips: 20 MB in keys of 500 kB": Row(partial(keys, 20_000_000, 500_000), transfer_limit(20e6), 26),
    "round trips: 20 MB in keys of 5 MB": Row(partial(keys, 20_000_000, 5_000_000), transfer_limit(20e6), 26),
    "round trips: 8 MB of keys beside 1 MB/s of writes": Row(keys_beside_writes, transfer_limit(8e6), 16),
    "round trips: 50 MB of events": Row(events, transfer_limit(50e6), 36),
    "round trips: 200 files of 50 kB": Row(partial(files, 200, 50_000), transfer_limit(10e6), 32),
    "round trips: one file of 50 MB": Row(partial(files, 1, 50_000_000), transfer_limit(50e6), 42),
}
