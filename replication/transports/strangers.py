"""Connections whose peers have not identified themselves yet. Their number and time are limited.

If there are too many, the oldest is closed. So a flood of idle connections does not keep out a peer that greets at
once.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

import anyio

from replication.complaints import Complaints

STRANGERS_MAX = 64
"""How many connections may wait for a greeting."""

FULL_SECONDS = 0.02
"""How often a full server checks whether a connection has ended."""


class Strangers:
    """Accepts connections, hands them to an HTTP server, and closes those that are not identified in time.

    Args:
        server: makes the asyncio protocol for a new connection.
        tls: the TLS context for the connections; None: they are plain TCP.
        greeting_seconds: how long a peer may take to identify itself.
        complaints: told of peers that do not.
        is_full: returns whether new connections must wait in the operating system's queue until another one ends.
        strangers_max: how many connections may be unidentified at the same time.
    """

    def __init__(
        self,
        server: Callable[[], asyncio.BaseProtocol],
        tls: ssl.SSLContext | None,
        greeting_seconds: float,
        complaints: Complaints,
        is_full: Callable[[], bool] = lambda: False,
        strangers_max: int = STRANGERS_MAX,
    ) -> None:
        self._server = server
        self.tls = tls
        self._greeting_seconds = greeting_seconds
        self._complaints = complaints
        self._is_full = is_full
        self._strangers_max = strangers_max
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._known: dict[object, asyncio.Event] = {}  # by both ends of the connection

    def __len__(self) -> int:
        return len(self._tasks)

    def make_known(self, transport: asyncio.BaseTransport) -> None:
        """Stop the time limit of a connection: its peer is identified or refused. Calling this again does nothing."""
        known = self._known.get((transport.get_extra_info("sockname"), transport.get_extra_info("peername")))
        if known is not None:
            known.set()

    async def take_from(self, listener: socket.socket) -> None:
        """Accept connections until cancelled."""
        while True:
            while self._is_full():  # noqa: ASYNC110 - the HTTP server does not report the end of a connection
                await asyncio.sleep(FULL_SECONDS)
            try:
                accepted, peer = await _accepted(listener)
            except OSError as error:  # for example too many open files, until this process closes some
                self._complaints.add("unknown", f"a connection could not be accepted: {error}")
                await asyncio.sleep(0.1)
                continue
            if len(self._tasks) >= self._strangers_max:
                oldest = next(iter(self._tasks))
                del self._tasks[oldest]
                oldest.cancel()
                self._complaints.add("unknown", f"more than {self._strangers_max} connections have not greeted")
            stranger = asyncio.create_task(self._welcome(accepted, peer), name="stranger")
            self._tasks[stranger] = None
            stranger.add_done_callback(lambda task: self._tasks.pop(task, None))
            await asyncio.sleep(0)  # lets the task start: a task cancelled before it starts would leave its socket open

    async def aclose(self) -> None:
        """Close all connections that are not identified."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _welcome(self, accepted: socket.socket, peer: object) -> None:
        """Hand a TCP connection to the HTTP server, and close it if its peer is not identified in time."""
        transport: asyncio.BaseTransport | None = None
        ends: object = None
        host = str(peer[0]) if isinstance(peer, tuple) else "unknown"
        try:
            accepted.setblocking(False)
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            ends = accepted.getsockname(), peer
            known = self._known[ends] = asyncio.Event()
            async with asyncio.timeout(self._greeting_seconds):
                transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                    self._server,
                    accepted,
                    ssl=self.tls,
                    ssl_handshake_timeout=None if self.tls is None else self._greeting_seconds,
                )
                await known.wait()
        except TimeoutError:
            if transport is None or not transport.is_closing():  # a TCP health check connects and hangs up
                self._complaints.add(host, f"did not greet within {self._greeting_seconds} s")
            _drop(transport, accepted)
        except OSError as error:
            if not isinstance(error, ConnectionResetError):  # the same before TLS
                self._complaints.add(host, f"did not greet: {error}")
            _drop(transport, accepted)
        except asyncio.CancelledError:
            _drop(transport, accepted)
            raise
        finally:
            self._known.pop(ends, None)


async def _accepted(listener: socket.socket) -> tuple[socket.socket, object]:
    """Return the next connection and the address of its peer. If the caller is cancelled, none is accepted.

    `loop.sock_accept` accepts in a callback, also for a caller that was just cancelled. It then logs an
    `InvalidStateError`, or leaves the socket open.
    """
    while True:
        with suppress(BlockingIOError):
            return listener.accept()
        await anyio.wait_readable(listener)


def _drop(transport: asyncio.BaseTransport | None, accepted: socket.socket) -> None:
    if isinstance(transport, asyncio.Transport):
        transport.abort()
    else:
        accepted.close()
