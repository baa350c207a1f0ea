"""A network for whole nodes in virtual time, on which each message takes time. A node's address is its replica id.

It needs fewer turns of the event loop than a `MemoryNetwork` with a delay around it.
"""

import asyncio
from collections import deque
from itertools import product
from random import Random

from replication.errors import ConnectionLostError
from replication.transports.protocol import DEFAULT_CLUSTER


class LaggingNetwork:
    """Each direction of a connection delivers in order, at a rate, and after about a delay."""

    def __init__(self, tasks, random: Random, delay_seconds: float, bytes_per_second: float) -> None:
        self.tasks, self.random = tasks, random
        self.delay_seconds, self.bytes_per_second = delay_seconds, bytes_per_second
        self.accepting = {}
        self.ends: list[End] = []
        self.parted = set[tuple[str, str]]()

    def part(self, some, others, *, stalls: bool = False) -> None:
        """Refuse connections between two sides. Open ones end, or with `stalls` keep their messages until `heal`."""
        self.parted |= {*product(some, others), *product(others, some)}
        for end in [] if stalls else list(self.ends):
            if end.way in self.parted:
                end.lose()

    def heal(self) -> None:
        self.parted.clear()
        for end in self.ends:
            end.wake()

    def is_connected(self, side) -> bool:
        """Return whether a connection leaves a side."""
        return any(end.way[0] in side and end.way[1] not in side for end in self.ends)


class Transport:
    cluster, refusals = DEFAULT_CLUSTER, 0

    def __init__(self, network: LaggingNetwork, name: str) -> None:
        self._network, self.address = network, name

    async def start(self, accept) -> None:
        self._network.accepting[self.address] = accept

    async def connect(self, address: str) -> End:
        network = self._network
        await asyncio.sleep(0)
        if not {address, self.address} <= network.accepting.keys() or (self.address, address) in network.parted:
            raise ConnectionLostError(f"no replica answered at {address}")
        near, far = End(network, self.address, address), End(network, address, self.address)
        near.other, far.other = far, near
        network.tasks.start_soon(far.serve, network.accepting[address])
        return near

    async def aclose(self) -> None:
        self._network.accepting.pop(self.address, None)
        for end in list(self._network.ends):
            if end.way[0] == self.address:
                await end.aclose()


class End:
    """One end of a connection."""

    other: End

    def __init__(self, network: LaggingNetwork, own: str, peer: str) -> None:
        self.way, self.replica_id, self.peer_address = (own, peer), peer, peer
        self._network, self._loop = network, asyncio.get_running_loop()
        self._arriving = deque[tuple[float, bytes | None]]()  # None says that the peer has closed its end
        self._changed = asyncio.Event()
        self._free_at, self._is_lost = 0.0, False
        network.ends.append(self)

    async def serve(self, accept) -> None:
        try:
            await accept(self)
        finally:
            await self.aclose()

    async def send(self, message: bytes | None) -> None:
        if self._is_lost:
            raise ConnectionLostError("the connection has ended")
        network = self._network
        self._free_at = max(self._free_at, self._loop.time()) + len(message or b"") / network.bytes_per_second
        arrival = self._free_at + network.delay_seconds * network.random.uniform(0.5, 1.5)
        self.other._arriving.append((arrival, message))
        self._loop.call_at(arrival, self.other.wake)

    async def receive(self) -> bytes:
        while not self._is_lost:
            is_due = self._arriving and self._arriving[0][0] <= self._loop.time() + 1e-6
            if not is_due or self.way in self._network.parted:
                self._changed.clear()
                await self._changed.wait()
            elif (message := self._arriving.popleft()[1]) is not None:
                return message
            else:
                self.lose()
        raise ConnectionLostError("the connection has ended")

    async def aclose(self, reason: str = "") -> None:
        if not self._is_lost:
            await self.send(None)
            self.lose()

    def lose(self) -> None:
        self._is_lost = True
        self._network.ends.remove(self)
        self.wake()

    def wake(self) -> None:
        self._changed.set()
