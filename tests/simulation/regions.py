"""Whole nodes in virtual time, in regions that are 150 ms and 100 Mbit/s apart. Single links can stall or be thin.

A node's region is its name up to the dash: "eu-1" is in "eu". All connections from one region to another share its
rate. Links have no slow start, and lose nothing.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from random import Random
from struct import Struct

import anyio
import pytest

from calliope import Journal
from calliope.stores.memory import MemoryStore
from crdts import LWWRegister, ORSet
from replication import Node
from replication.testing.application.replacements import CHANCE, TIMERS, simulated
from replication.testing.application.wall_clocks import WallClockLoop
from replication.transports.memory import MemoryConnection, MemoryNetwork
from tests.simulation.node_stories import use_virtual_time

ROUND_TRIP_SECONDS = 0.15
BYTES_PER_SECOND = 12_500_000
JITTER_SECONDS = 0.005
NEAR_SECONDS = 0.0005
"""The delay within a region."""

EVENT_BYTES = 2_000

_ARRIVAL = Struct("d")


@dataclass
class Noted:
    content: bytes


def transfer_limit(byte_count: float) -> float:
    """Return the round trips that a newcomer needs at least: one to connect, one to ask, and those of the bytes."""
    return 2 + byte_count / BYTES_PER_SECOND / ROUND_TRIP_SECONDS


class Regions:
    """The network and its nodes.

    Attributes:
        crossed_bytes: how many bytes have left a region.
        rates: the bytes per second of single links, by sender and receiver.
        stalled_until: until when single links deliver nothing, as while TCP repeats a lost packet.
    """

    def __init__(self, network: MemoryNetwork, stack: AsyncExitStack) -> None:
        self.crossed_bytes = 0
        self.rates: dict[tuple[str, str], float] = {}
        self.stalled_until: dict[tuple[str, str], float] = defaultdict(float)
        self.noise = Random(1)
        self.network, self._stack = network, stack
        self._busy_until: Counter[tuple[str, str]] = Counter()

    def arrival(self, sender: str, receiver: str, byte_count: int) -> float:
        """Count a message, and return when it arrives."""
        link, way = (sender, receiver), (sender.partition("-")[0], receiver.partition("-")[0])
        start = max(anyio.current_time(), self.stalled_until[link])
        if way[0] == way[1]:
            return start + NEAR_SECONDS
        self.crossed_bytes += byte_count
        if start > anyio.current_time() or link in self.rates:  # it does not hold up the region's other links
            way = link
        self._busy_until[way] = max(self._busy_until[way], start) + byte_count / self.rates.get(link, BYTES_PER_SECOND)
        return self._busy_until[way] + ROUND_TRIP_SECONDS / 2 + self.noise.uniform(0, JITTER_SECONDS)

    def opening(self, name: str, *peers: str, store: MemoryStore | None = None, **options) -> Node:
        async def opened() -> MemoryStore:
            return store

        options |= {"replica_id": name, "transport": self.network.transport(name, address=name), "peers": peers}
        return Node.open("memory://", **options) if store is None else Node(Journal(opened), **options)

    async def node(self, name: str, *peers: str, **options) -> Node:
        return await self._stack.enter_async_context(self.opening(name, *peers, **options))

    async def mesh(self, count: int, regions: Sequence[str] = ("eu", "us", "asia")) -> list[Node]:
        """Open nodes that all list each other, and let them meet."""
        names = [f"{regions[number % len(regions)]}-{number // len(regions) + 1}" for number in range(count)]
        nodes = [await self.node(name, *[each for each in names if each != name]) for name in names]
        await anyio.sleep(8)
        assert all(len(node.peers) == count - 1 for node in nodes)
        return nodes

    async def fill(self, node: Node, byte_count: int, size: int = 20_000) -> None:
        """Write random values to keys, and compact the log, so that a newcomer needs a snapshot."""
        step = min(size, 500_000)  # an operation has a limit
        for start in range(0, byte_count, step):
            content = self.noise.randbytes(step)
            await node.replicator.update(f"m/{start // size:06}", ORSet, lambda each, new=content: each.add(new))
        await anyio.sleep(15)  # a new node keeps its log for members that it may not know yet
        await node.replicator.free_room()
        await anyio.sleep(2)

    async def write(self, node: Node, count: int, pause_seconds: float, size: int = EVENT_BYTES) -> None:
        """Persist events with random content, at uneven times."""
        stream = stream_of(node, f"of-{node.replica_id}")
        for _ in range(count):
            await anyio.sleep(self.noise.uniform(0, 2 * pause_seconds))
            await stream.persist(Noted(self.noise.randbytes(size)))


def in_regions[T](script: Callable[[Regions], Awaitable[T]]) -> T:
    """Run a script, and return its result. The nodes that it has opened are closed."""
    send, receive, loop = MemoryConnection.send, MemoryConnection.receive, WallClockLoop()

    async def run(patch: pytest.MonkeyPatch) -> T:
        async def send_with_time(connection: MemoryConnection, message: bytes) -> None:
            arrival = regions.arrival(connection.own_address, connection.replica_id, len(message))
            await send(connection, _ARRIVAL.pack(arrival) + message)

        async def receive_late(connection: MemoryConnection) -> bytes:
            message = await receive(connection)
            await anyio.sleep_until(_ARRIVAL.unpack_from(message)[0])
            return message[_ARRIVAL.size :]

        patch.setattr(MemoryConnection, "send", send_with_time)
        patch.setattr(MemoryConnection, "receive", receive_late)
        patch.setattr("replication.transports.memory.QUEUE_MESSAGES_MAX", 100_000)
        async with MemoryNetwork() as network, AsyncExitStack() as stack:
            regions = Regions(network, stack)
            async with asyncio.timeout(1_000):
                return await script(regions)

    with (
        simulated({**TIMERS, **CHANCE}),  # the times of gossip rounds change a figure by a few percent
        loop.travelling(),
        pytest.MonkeyPatch.context() as patch,
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        use_virtual_time(patch)
        return runner.run(run(patch))


def stream_of(node: Node, name: str):
    return node.journal.replicated_event_stream(name, Noted, replica_id=node.replica_id, follows="observed")


async def assign(node: Node, key: str, value: object, **options):
    return await node.replicator.update(key, LWWRegister, lambda register: register.assign(value), **options)


async def value_of(node: Node, key: str, **options):
    return (await node.replicator.get(key, LWWRegister, **options)).value


async def round_trips(call: Awaitable[object]) -> float:
    began = anyio.current_time()
    await call
    return (anyio.current_time() - began) / ROUND_TRIP_SECONDS
