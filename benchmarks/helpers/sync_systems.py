"""What `benchmarks.hubs` needs of a sync server and of its devices."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import random
from typing import Protocol

import aiohttp

from calliope.runtime.waking import Changes
from replication.connections.links import DIALLING


class Device(ABC):
    """Sends writes that were prepared beforehand and stores nothing, so that it costs less than its server.

    Attributes:
        written_at: when each write was made, by the monotonic clock.
        confirmed_at: when the server confirmed each write. It is shorter while writes wait.
    """

    def __init__(self) -> None:
        self.written_at: list[float] = []
        self.confirmed_at: list[float] = []
        self._confirmations = Changes()

    @abstractmethod
    async def run(self, address: str) -> None:
        """Stay connected until cancelled, and dial again whenever the connection is lost."""

    @abstractmethod
    async def send_from(self, first: int) -> None:
        """Send the writes from this index on, now or as soon as there is a connection."""

    async def write(self, count: int = 1) -> None:
        """Make writes, without waiting for their confirmation."""
        first = len(self.written_at)
        self.written_at += [time.monotonic()] * count
        await self.send_from(first)

    async def until_confirmed(self) -> None:
        """Wait until the server has confirmed all writes."""
        while len(self.confirmed_at) < len(self.written_at):
            await self._confirmations.next().wait()

    def confirm(self, count: int) -> None:
        """Note that the server has confirmed the first `count` writes."""
        if count > len(self.confirmed_at):
            self.confirmed_at += [time.monotonic()] * (count - len(self.confirmed_at))
            self._confirmations.announce()


class SocketDevice(Device):
    """The device of a server that says at each connection what it holds, and then answers each message with writes.

    A backlog is one message, as with real clients. After a lost connection it pauses as long as a node does.
    """

    def __init__(self, tenant: str) -> None:
        super().__init__()
        self._tenant = tenant
        self._socket: aiohttp.ClientWebSocketResponse | None = None
        self._unanswered: list[int] = []

    @abstractmethod
    async def greet(self, socket: aiohttp.ClientWebSocketResponse) -> int:
        """Return how many writes the server holds."""

    @abstractmethod
    def message(self, first: int, end: int) -> bytes:
        """Return the message with the writes from the index `first` up to `end`."""

    def is_answer(self, message: bytes) -> bool:
        """Return whether a message of the server confirms the oldest unanswered one."""
        return True

    async def run(self, address: str) -> None:
        failures = 0
        async with aiohttp.ClientSession() as session:
            while True:
                try:
                    async with session.ws_connect(f"ws://{address}/{self._tenant}") as socket:
                        failures = 0
                        await self._converse(socket)
                except aiohttp.ClientError, aiohttp.WSMessageTypeError, ConnectionError:
                    pass  # the server is down, or stops
                failures += 1
                await asyncio.sleep(DIALLING.pause_seconds(failures, random()))

    async def _converse(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.confirm(held := await self.greet(socket))
        self._socket, self._unanswered = socket, []
        try:
            await self.send_from(held)
            async for message in socket:
                if message.type is aiohttp.WSMsgType.BINARY and self.is_answer(message.data):
                    self.confirm(self._unanswered.pop(0))
        finally:
            self._socket = None

    async def send_from(self, first: int) -> None:
        if self._socket is not None and first < (end := len(self.written_at)):
            self._unanswered.append(end)
            try:
                await self._socket.send_bytes(self.message(first, end))
            except ConnectionError:
                return  # the next connection sends it again


class System(Protocol):
    """A kind of sync server. Each tenant has one device, and one file on the server.

    Attributes:
        name: its name in tables.
        stores_first: whether it confirms a write only after it has synced that write to the disk.
        has_upkeep: whether it has work that follows writes by seconds, or recurs. It then needs longer phases.
    """

    name: str
    stores_first: bool
    has_upkeep: bool

    def arguments(self, folder: Path) -> list[str]:
        """Return the arguments of Python for a `ServerProcess` with its files in this folder."""
        ...

    async def devices(self, folder: Path, tenants: Sequence[str], writes_max: int) -> Sequence[Device]:
        """Admit a device for each tenant before the server starts, and prepare its writes."""
        ...

    async def stored_counts(self, folder: Path, tenants: Sequence[str]) -> list[int]:
        """Return how many writes of each tenant the files of a killed server have."""
        ...


@asynccontextmanager
async def connected(devices: Sequence[Device], address: str) -> AsyncIterator[None]:
    """Let all devices dial at once, and stay connected during a block."""
    async with asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(device.run(address)) for device in devices]
        yield
        for task in running:
            task.cancel()
