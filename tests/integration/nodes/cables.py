"""Cables between nodes of one process: TCP connections that a test can cut and repair."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress


class Cable:
    """Forwards connections from its own address to another one, and back, unless it is cut."""

    def __init__(self, far: str, bytes_a_second: float | None = None) -> None:
        self.address = ""
        self._bytes_a_second = bytes_a_second
        self._far = far
        self._is_whole = True
        self._is_deaf = False
        self._server: asyncio.Server
        self._ends: set[asyncio.StreamWriter] = set()
        self._carrying: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._taken, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    def cut(self) -> None:
        """End all connections immediately, and accept no new ones."""
        self._is_whole = False
        for end in self._ends:
            end.transport.abort()

    def deafen(self) -> None:
        """Forward what is sent, but lose all answers, until the cable is repaired."""
        self._is_deaf = True

    def mend(self) -> None:
        self._is_whole, self._is_deaf = True, False

    async def aclose(self) -> None:
        self.cut()
        self._server.close()
        await asyncio.gather(*self._carrying)

    async def _taken(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._carrying.add(task)
        try:
            with suppress(OSError):
                await self._carry(reader, writer)
        finally:
            writer.transport.abort()
            self._carrying.discard(task)

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = self._far.rsplit(":", 1)
        far_reader, far_writer = await asyncio.open_connection(host, int(port))
        ends = {writer, far_writer}
        self._ends |= ends
        try:
            if self._is_whole:
                await asyncio.gather(
                    _pump(reader, far_writer, lambda: False, self._bytes_a_second),
                    _pump(far_reader, writer, lambda: self._is_deaf, self._bytes_a_second),
                )
        finally:
            self._ends -= ends
            far_writer.transport.abort()


async def _pump(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    lost: Callable[[], bool],
    bytes_a_second: float | None,
) -> None:
    """Forward data that is not lost, until one of the sides closes the connection; then close the other."""
    loop = asyncio.get_running_loop()
    late_seconds = 0.0  # a busy machine wakes up late; shorter pauses make up for it, so that the speed stays the same
    with suppress(OSError):
        while chunk := await reader.read(65536):
            if lost():
                continue
            if bytes_a_second is not None:
                due = loop.time() + len(chunk) / bytes_a_second - late_seconds
                await asyncio.sleep(due - loop.time())
                late_seconds = loop.time() - due
            writer.write(chunk)
            await writer.drain()
    writer.close()


@asynccontextmanager
async def cable_to(address: str, bytes_a_second: float | None = None) -> AsyncIterator[Cable]:
    """Open a cable to an address; a slow one forwards a limited number of bytes per second in each direction."""
    cable = Cable(address, bytes_a_second)
    await cable.start()
    try:
        yield cable
    finally:
        await cable.aclose()
