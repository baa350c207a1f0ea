"""Lets the connection of an idle device outlive its open space.

    device ◄── "sleeps" ── hub     the space closes; the device still takes the hub for connected
           ── a message ──►        or the space opens for another reason, or the registry changes
           ◄── "again" ──          the space is open
           ── "again" ──►          both ends drop all earlier messages, and greet as on a new connection

So the protocol core knows nothing of sleep. It sees a lost connection and a new one, and repairs what was dropped.

Invariant: a device sleeps only while its space is closed, and holds what the space holds.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from math import inf

import anyio
from msgspec.structs import replace

from calliope.runtime.background_tasks import single_error
from calliope.runtime.waking import Changes
from replication import wire
from replication.core.messages import Heartbeat
from replication.engine.greeting import (
    AGAIN,
    ASLEEP_BYTES_MAX,
    OUR_GREETING,
    SLEEPS,
    Greeting,
    greeting_in,
    is_greeting,
)
from replication.errors import ConnectionLostError, MalformedMessageError, PeerRefusedError
from replication.transports.room import Room
from replication.transports.websocket import PARTS_BYTES_MAX
from replication.transports.websocket_connection import WebSocketConnection

RETURNING_SECONDS = 2.0
"""How long a request that opens a space waits for its sleeping devices."""


class Lobby:
    """What the connections of one space share, whether it is open or closed.

    Attributes:
        room: the memory for incomplete messages. Each space has its own, so that none waits for another.
        alarm: wakes the devices that have fallen asleep since the last `wake`.
        files: describes the files of the journal while devices sleep; otherwise None.
        writers: the connections of the devices that may write.
        writer_changes: announces that a writer has connected or gone.
    """

    def __init__(self) -> None:
        self.room = Room(PARTS_BYTES_MAX)
        self.alarm = asyncio.Event()
        self.files: object = None
        self.writers: set[WebSocketConnection] = set()
        self.writer_changes = Changes()
        self._opened_at = -inf
        self._queueing: set[anyio.CancelScope] = set()

    @property
    def has_opened(self) -> bool:
        """Whether the space has begun to open since this lobby was made."""
        return self._opened_at > -inf

    @contextmanager
    def writing(self, connection: WebSocketConnection) -> Iterator[None]:
        """Count a connection among the writers during a block."""
        self.writers.add(connection)
        self.writer_changes.announce()
        try:
            yield
        finally:
            self.writers.discard(connection)
            self.writer_changes.announce()

    @asynccontextmanager
    async def turn(self, queue: asyncio.Semaphore) -> AsyncIterator[None]:
        """Wait for a turn to open the space, or until it opens anyway. Otherwise it would open once for each device."""
        async with AsyncExitStack() as stack:
            with anyio.CancelScope() as waiting:
                self._queueing.add(waiting)
                stack.callback(self._queueing.discard, waiting)
                await stack.enter_async_context(queue)
            yield

    def let_in(self) -> None:
        """Tell all sleeping and queueing devices that the space opens."""
        self.wake()
        self._opened_at = anyio.current_time()
        for waiting in self._queueing:
            waiting.cancel()

    async def until_back(self, is_back: Callable[[str], bool]) -> None:
        """Give the writers time to return to a space that has just opened. Until then, its node takes them for gone."""
        while anyio.current_time() < self._opened_at + RETURNING_SECONDS:
            if all(is_back(each.replica_id) for each in self.writers):
                return
            await anyio.sleep(0.005)

    def wake(self) -> None:
        """Make the sleeping devices return to the space. The hub first checks their rights again."""
        self.alarm.set()
        self.alarm, self.files = asyncio.Event(), None


class Visit:
    """A device's connection as one open space sees it; see `replication.transports.protocol.Connection`.

    Attributes:
        active_at: when a message was last sent or received, by the clock of the event loop.
        is_waiting: whether entries of the device wait for their turn.
    """

    def __init__(self, connection: WebSocketConnection, *, is_resumed: bool = False) -> None:
        self.replica_id, self.instance, self.line = connection.replica_id, connection.instance, connection.line
        self.connection = connection
        self._time = asyncio.get_running_loop().time
        self.active_at = self._time()
        self.is_waiting = False
        self._owes_again = self._awaits_echo = is_resumed
        self._early: tuple[bytes, float] | None = None
        self._allows_sleep: bool | None = None
        self._alarm: asyncio.Event | None = None
        self._fingerprint = 0
        self._has_dropped = False

    @property
    def can_sleep(self) -> bool:
        """Whether the device has agreed to sleep, or may still do so in its greeting."""
        return self._allows_sleep is None or (self._allows_sleep and self.line.is_quiet)

    @property
    def is_asleep(self) -> bool:
        """Whether the visit has ended without its connection."""
        return self._alarm is not None

    async def greeting(self) -> Greeting:
        """Read the greeting ahead of the space. After a long wait, its time would make the device's clock look slow."""
        if self._early is None:
            await self.begin()
            self._early = await self._next(), self._time()
        return _greeting(self._early[0])

    @asynccontextmanager
    async def queueing(self) -> AsyncIterator[None]:
        """Keep the line quiet during a block. Signs of life from a long queue would occupy the hub."""
        greeting = await self.greeting()
        with single_error():
            async with anyio.create_task_group() as tasks:
                if greeting.allows_sleep:
                    self.line.is_quiet = True
                    await self.connection.send(SLEEPS)
                    tasks.start_soon(self._hear_signs)
                yield
                tasks.cancel_scope.cancel()

    async def begin(self) -> None:
        """Tell a device that has slept to begin again."""
        if self._owes_again:
            self._owes_again = False
            await self.connection.send(AGAIN)

    async def send(self, message: bytes) -> None:
        """Send a message, unless the visit has ended."""
        if self._alarm is None:
            self.active_at = self._time()
            await self.connection.send(message)

    async def receive(self) -> bytes:
        """Return the next message of this visit."""
        early, self._early = self._early, None
        data = await self._next() if early is None else early[0]
        self.active_at = self._time()
        if self._alarm is not None:
            self._has_dropped = True
            raise ConnectionLostError("the space closes")
        if self._allows_sleep is None:
            greeting = _greeting(data)
            self._allows_sleep = greeting.allows_sleep
            if early is not None and greeting.time is not None:
                return replace(greeting, time=greeting.time + self.active_at - early[1]).encoded()
        return data

    async def aclose(self, reason: str = "") -> None:
        """Close the connection, unless it sleeps."""
        if self._alarm is None:
            await self.connection.aclose(reason)

    def fall_asleep(self, alarm: asyncio.Event, fingerprint: int) -> None:
        """End the visit, and keep the connection. The fingerprint is that of the vector that both ends hold."""
        self._alarm, self._fingerprint = alarm, fingerprint

    async def sleep(self) -> None:
        """Return when the device needs its space, or the alarm is set.

        Raises:
            ConnectionLostError: the connection is gone.
        """
        assert self._alarm is not None
        await self.connection.send(SLEEPS)
        if not self._has_dropped:
            with single_error():
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(self._listen, tasks.cancel_scope)
                    await self._alarm.wait()
                    tasks.cancel_scope.cancel()

    def is_routine(self, data: bytes) -> bool:
        """Return whether a message of a sleeping device needs no open space."""
        if len(data) > ASLEEP_BYTES_MAX or is_greeting(data):
            return len(data) <= ASLEEP_BYTES_MAX
        try:
            message = wire.decode(data)
        except MalformedMessageError:
            return False
        # After a restart of the hub, a device tells for some seconds whom it has heard before.
        return isinstance(message, Heartbeat) and replace(message, heard=()) == Heartbeat(self._fingerprint)

    async def _next(self) -> bytes:
        while self._awaits_echo:
            self._awaits_echo = await self.connection.receive() != AGAIN
        return await self.connection.receive()

    async def _hear_signs(self) -> None:
        await self.connection.receive()
        raise PeerRefusedError("", "this device has sent a message before the greeting of the hub")

    async def _listen(self, sleep: anyio.CancelScope) -> None:
        """Answer the hourly greeting and ignore the hourly heartbeat. Any other message ends the sleep."""
        while self.is_routine(data := await self.connection.receive()):
            if is_greeting(data):
                await self.connection.send(replace(OUR_GREETING, time=time.time()).encoded())
        sleep.cancel()


def _greeting(data: bytes) -> Greeting:
    try:
        return greeting_in(data) or OUR_GREETING
    except MalformedMessageError:  # the engine refuses the device
        return OUR_GREETING
