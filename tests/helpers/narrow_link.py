"""A link with a limited rate and a delay between real sockets. It runs in a thread of its own."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from math import inf

SEGMENT_BYTES = 1400


class NarrowLink:
    """Forwards TCP connections. The kernel buffers what waits for the link, and a cut loses it.

    Attributes:
        address: where to dial.
        cut_at_bytes: it ends all connections once, when it has carried so much.
        connections: the bytes that each connection has carried, in both directions.
        segments: how many pieces of at most `SEGMENT_BYTES` it has carried.
    """

    def __init__(self, far: str, bytes_a_second: float, round_trip_seconds: float) -> None:
        self.address = ""
        self.cut_at_bytes = inf
        self.connections: list[int] = []
        self.segments = 0
        self._far = far
        self._bytes_a_second = bytes_a_second
        self._delay_seconds = round_trip_seconds / 2
        self._ends: set[asyncio.StreamWriter] = set()

    @property
    def bytes(self) -> int:
        return sum(self.connections)

    async def run(self, listens: Future[None], ended: threading.Event) -> None:
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        listens.set_result(None)
        await asyncio.to_thread(ended.wait)
        server.close()
        self._cut()

    def _cut(self) -> None:
        self.cut_at_bytes = inf
        while self._ends:
            self._ends.pop().transport.abort()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._ends.add(writer)
        with suppress(OSError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection(*self._far.rsplit(":", 1))
            self._ends.add(far_writer)
            self.connections.append(0)
            number = len(self.connections) - 1
            await asyncio.gather(self._carry(reader, far_writer, number), self._carry(far_reader, writer, number))
        writer.close()

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, number: int) -> None:
        loop = asyncio.get_running_loop()
        late_seconds = 0.0  # a busy machine wakes up late; shorter pauses make up for it

        def deliver(segment: bytes) -> None:
            if not writer.is_closing():
                writer.write(segment)

        with suppress(OSError):
            while (segment := await reader.read(SEGMENT_BYTES)) and not writer.is_closing():
                due = loop.time() + len(segment) / self._bytes_a_second - late_seconds
                await asyncio.sleep(due - loop.time())
                late_seconds = loop.time() - due
                loop.call_later(self._delay_seconds, deliver, segment)
                self.connections[number] += len(segment)
                self.segments += 1
                if self.bytes >= self.cut_at_bytes:
                    self._cut()
        await asyncio.sleep(self._delay_seconds)
        writer.close()


@contextmanager
def narrow_link(far: str, bytes_a_second: float = inf, round_trip_seconds: float = 0.0) -> Iterator[NarrowLink]:
    """Yield a link to an address such as "127.0.0.1:8000". The rate applies to each direction of each connection."""
    link, listens, ended = NarrowLink(far, bytes_a_second, round_trip_seconds), Future[None](), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(link.run(listens, ended)))
    thread.start()
    try:
        listens.result(60)
        yield link
    finally:
        ended.set()
        thread.join()
