"""Real sockets in virtual time, and a relay that makes a link slow, dead or short of patience."""

import asyncio
import functools
import selectors
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from math import inf

from replication.testing.application.virtual_loop import VirtualLoop


class SocketLoop(VirtualLoop):
    """A virtual loop whose clock jumps only when no socket is ready. Loopback delivers at once."""

    def __init__(self) -> None:
        selector = selectors.DefaultSelector()
        self._select, selector.select = selector.select, self._jump
        super().__init__(selector)

    def _jump(self, timeout: float | None) -> list:
        ready = self._select(0.001 if timeout is None or timeout > 1 else 0)
        if not ready:
            self.begin_turn(timeout)
        return ready


def in_virtual_time(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test on a `SocketLoop`, for at most a day."""

    @functools.wraps(test)
    def run(*arguments, **named) -> None:
        with asyncio.Runner(loop_factory=SocketLoop) as runner:
            runner.run(asyncio.wait_for(test(*arguments, **named), 86_400))

    return run


def now() -> float:
    return asyncio.get_running_loop().time()


class Relay:
    """Forwards TCP connections to an address.

    Attributes:
        is_dead: nothing passes, and no end learns of a close.
        chunks: the sizes of what has passed, in both directions.
        connections: how many were made.
    """

    def __init__(self, far: str, bytes_a_second: float, delay_seconds: float, idle_seconds: float) -> None:
        self.address = ""
        self.is_dead = False
        self.chunks: list[int] = []
        self.connections = 0
        self.to_diallers: list[asyncio.StreamWriter] = []
        self.tasks: set[asyncio.Task[None]] = set()
        self._far, self._rate, self._delay, self._idle = far, bytes_a_second, delay_seconds, idle_seconds

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.tasks.add(asyncio.current_task())
        self.connections += 1
        self.to_diallers.append(writer)
        writers = [writer]
        with suppress(OSError, asyncio.CancelledError, ExceptionGroup):
            far_reader, far_writer = await asyncio.open_connection(*self._far.split(":"))
            writers.append(far_writer)
            async with asyncio.timeout(self._idle) as idle, asyncio.TaskGroup() as pumps:
                pumps.create_task(self._pump(reader, far_writer, idle))
                pumps.create_task(self._pump(far_reader, writer, idle))
        for each in writers:
            each.transport.abort()

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, idle: asyncio.Timeout) -> None:
        while chunk := await reader.read(int(min(self._rate, 65536))):
            await asyncio.sleep(self._delay + len(chunk) / self._rate)
            while self.is_dead:  # noqa: ASYNC110 - as TCP, which tries again from time to time
                await asyncio.sleep(1)
            idle.reschedule(now() + self._idle)
            self.chunks.append(len(chunk))
            writer.write(chunk)
            await writer.drain()
        while self.is_dead:  # noqa: ASYNC110 - the same
            await asyncio.sleep(1)
        raise ConnectionResetError


@asynccontextmanager
async def relay_to(
    far: str, *, bytes_a_second: float = inf, delay_seconds: float = 0.0, idle_seconds: float = 1e6
) -> AsyncIterator[Relay]:
    """Open a relay. It delays each chunk, and closes a connection on which nothing has passed for `idle_seconds`."""
    relay = Relay(far, bytes_a_second, delay_seconds, idle_seconds)
    server = await asyncio.start_server(relay.serve, "127.0.0.1", 0)
    relay.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        yield relay
    finally:
        server.close()
        for task in relay.tasks:
            task.cancel()
        # If a pump fails at this moment, its task group cancels the task again, and the task ends as cancelled.
        for ending in await asyncio.gather(*relay.tasks, return_exceptions=True):
            if isinstance(ending, Exception):
                raise ending
