"""A TCP proxy that a test can point at another server, or make hold back data as a broken network does."""

import asyncio
import re
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress

_NATS_SERVER = re.compile(rb'"server_name":"([^"]+)"')


class Switchboard:
    """Forwards connections in a thread of its own.

    Attributes:
        address: where to dial.
        target: where new connections go: host and port, or the path of a socket. Open ones stay where they are.
        is_held: set it to hold back all data.
        held_servers: the names of NATS servers. It holds back the data of the routes from and to them.
        accepted: how many connections it has accepted.
        recording: set it to a `bytearray`, which then gets all data of both directions.
    """

    def __init__(self, target: str) -> None:
        self.address = ""
        self.target = target
        self.is_held = False
        self.held_servers: set[str] = set()
        self.accepted = 0
        self.recording: bytearray | None = None
        self._ends: set[asyncio.StreamWriter] = set()

    def drop_connections(self) -> None:
        """End the open connections, and lose what they hold back."""
        for end in list(self._ends):
            self._loop.call_soon_threadsafe(end.transport.abort)

    async def run(self, listens: Future[None], ended: threading.Event) -> None:
        self._loop = asyncio.get_running_loop()
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        listens.set_result(None)
        await asyncio.to_thread(ended.wait)
        server.close()
        await asyncio.sleep(0.05)  # a connection that was just accepted gets its task, which closes it

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.accepted += 1
        ends, names = [writer], set[str]()
        self._ends.add(writer)
        try:
            with suppress(OSError, asyncio.CancelledError):
                far_reader, far_writer = await self._dial()
                ends.append(far_writer)
                self._ends.add(far_writer)
                await asyncio.gather(self._carry(reader, far_writer, names), self._carry(far_reader, writer, names))
        finally:
            for end in ends:
                self._ends.discard(end)
                end.transport.abort()

    async def _dial(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self.target.startswith("/"):
            return await asyncio.open_unix_connection(self.target)
        return await asyncio.open_connection(*self.target.rsplit(":", 1))

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, names: set[str]) -> None:
        sender = None
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                if self.recording is not None:
                    self.recording += data
                if sender is None and (sender := _NATS_SERVER.search(data)):  # later names are gossip about others
                    names.add(sender[1].decode())
                while (self.is_held or names & self.held_servers) and not writer.is_closing():  # noqa: ASYNC110 - another thread changes it
                    await asyncio.sleep(0.05)
                if writer.is_closing():
                    break
                writer.write(data)
                await writer.drain()
        writer.close()


@contextmanager
def switchboard(target: str) -> Iterator[Switchboard]:
    """Yield a proxy to a server."""
    proxy, listens, ended = Switchboard(target), Future[None](), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(proxy.run(listens, ended)), name="switchboard")
    thread.start()
    try:
        listens.result(60)
        yield proxy
    finally:
        ended.set()
        thread.join()
