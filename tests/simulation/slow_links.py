"""A server and a device, as whole nodes in virtual time, on a link with a limited rate."""

import asyncio
import struct
from collections import Counter
from collections.abc import Awaitable, Callable
from random import Random

import anyio
import pytest

from calliope.stores.memory import MemoryStore
from crdts import LWWRegister
from replication import Node, Settings
from replication.transports.memory import MemoryConnection, MemoryNetwork
from tests.simulation.node_stories import Machine, Story, VirtualLoop, run

HEADER_BYTES = 24
"""About what a transport adds to each message."""

_ARRIVAL = struct.Struct("d")


class SlowLink(Story):
    """Runs a script. The transport does not report parts of messages, so only the pace prevents repetitions.

    Attributes:
        bytes_per_second: what each direction carries. A script may change it.
        carried: how many bytes each replica has sent.
    """

    def __init__(
        self,
        script: Callable[[SlowLink], Awaitable[None]],
        bytes_per_second: float = 2_500,
        round_trip_seconds: float = 0.6,
    ) -> None:
        super().__init__(1, collects_eagerly=False)
        self.settings = Settings()
        self.limits = {"log_kept_bytes": 0}
        self.bytes_per_second, self.round_trip_seconds = bytes_per_second, round_trip_seconds
        self.carried: Counter[str] = Counter()
        self._script = script
        self._noise = Random(1)
        self._busy_until: Counter[MemoryConnection] = Counter()

    def play(self) -> None:
        run(self, 1)

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        super().prepare(patch, loop)
        send, receive = MemoryConnection.send, MemoryConnection.receive

        async def send_slowly(connection: MemoryConnection, message: bytes) -> None:
            size = len(message) + HEADER_BYTES
            self.carried[connection.own_address] += size
            self._busy_until[connection] = max(self._busy_until[connection], loop.now) + size / self.bytes_per_second
            await send(connection, _ARRIVAL.pack(self._busy_until[connection] + self.round_trip_seconds / 2) + message)

        async def receive_late(connection: MemoryConnection) -> bytes:
            message = await receive(connection)
            await anyio.sleep_until(_ARRIVAL.unpack_from(message)[0])
            return message[_ARRIVAL.size :]

        patch.setattr(MemoryConnection, "send", send_slowly)
        patch.setattr(MemoryConnection, "receive", receive_late)
        patch.setattr("replication.transports.memory.QUEUE_MESSAGES_MAX", 100_000)

    async def tell(self) -> None:
        async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
            self.machines = [Machine(name, self, MemoryStore()) for name in ("server", "device")]
            for machine in self.machines:
                machine.peers = ()
                await machine.start()
            self.server, self.device = (machine.node for machine in self.machines)
            with anyio.fail_after(1_000):
                await self._script(self)
            self.tasks.cancel_scope.cancel()

    @property
    def now(self) -> float:
        return asyncio.get_running_loop().time()

    async def write(self, node: Node, count: int, size: int, *, is_random: bool = True, prefix: str = "note") -> None:
        """Write values to keys of their own, one entry each."""
        for number in range(count):
            value = self._noise.randbytes(size) if is_random else bytes(size)
            key = f"{prefix}/{node.replica_id}/{number:04}"
            await node.replicator.update(key, LWWRegister, lambda note, value=value: note.assign(value))

    async def meet(self) -> None:
        """Let the device become a member and lose its connection, so that the server keeps its log for it."""
        await self.connect()
        await anyio.sleep(4 * self.round_trip_seconds + 1)
        self.network.cut("server", "device")
        self.device.remove_peer("server")
        await anyio.sleep(1)

    async def compact(self) -> None:
        """Wait until the server, which is alone, has compacted its log, and its digests say so."""
        await self.until(lambda: self.server._core.floor == self.server.journal.store.vector)

    async def connect(self) -> None:
        """Connect the nodes, and count bytes from now on."""
        self.carried.clear()
        self.network.heal()
        self.device.add_peer("server")
        await self.until(lambda: self.device.peers)

    async def until(self, condition: Callable[[], object]) -> None:
        while not condition():  # noqa: ASYNC110 - the time is virtual
            await anyio.sleep(self.round_trip_seconds / 5)

    async def seconds_until_equal(self) -> float:
        began = self.now
        await self.until(lambda: self.server.journal.store.vector == self.device.journal.store.vector)
        return self.now - began
