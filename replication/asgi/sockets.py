"""Makes and accepts the connections of forwarded requests so that a burst cannot take all file descriptors.

The serving worker makes both ends of its own connections at once. If it connected first, its requests could hold all
descriptors, and wait for ever for one to accept them. Connections also leave `SPARE_DESCRIPTORS` to the application.
"""

import asyncio
import errno
import logging
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import override

import aiohttp
import anyio
from aiohttp import web
from aiohttp.client_proto import ResponseHandler

from replication.asgi.connecting import POLLING_SECONDS, CutOffError, NoDescriptorError, NotServedError

SPARE_DESCRIPTORS = 64
"""How many file descriptors a burst of requests leaves free. The node opens files to answer them."""

_servers: dict[tuple[str, asyncio.AbstractEventLoop], web.Server] = {}
"""What this process serves, by socket and event loop."""

_log = logging.getLogger("replication.asgi")


def connection_to(path: Path | str) -> socket.socket:
    """Return a socket that is connected to a path. This never waits: a Unix socket connects at once, or not at all.

    Raises:
        NotServedError: no worker listens there, or this one has no free file descriptor.
    """
    with _or_not_served(), ExitStack() as on_error:
        connection = on_error.enter_context(socket.socket(socket.AF_UNIX))  # type: ignore[attr-defined, unused-ignore]
        connection.setblocking(False)
        connection.connect(os.fspath(path))
        on_error.pop_all()
    return connection


@contextmanager
def _or_not_served() -> Iterator[None]:
    try:
        yield
    except (FileNotFoundError, ConnectionError, BlockingIOError) as error:  # the last: its backlog is full
        raise NotServedError from error
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE):
            raise NoDescriptorError from error
        raise


def _is_spare(connection: socket.socket) -> bool:
    """Return whether a new socket has one of the last descriptors. The system always gives the lowest free number."""
    limit: int = os.sysconf("SC_OPEN_MAX")  # type: ignore[attr-defined, unused-ignore]
    return limit > 0 and connection.fileno() >= limit - min(SPARE_DESCRIPTORS, limit // 4)


async def accept_all(listener: socket.socket, take: Callable[[socket.socket], object]) -> None:
    """Pass each new connection to a function, until cancelled. Slow down while file descriptors are scarce."""
    listener.setblocking(False)
    while True:
        try:
            connection, _ = listener.accept()
        except BlockingIOError:
            await anyio.wait_readable(listener)
        except OSError as error:  # such as too many open files
            _log.warning("a connection of a worker cannot be accepted; trying again: %s", error)
            await anyio.sleep(POLLING_SECONDS)
        else:
            is_scarce = _is_spare(connection)
            take(connection)
            if is_scarce:
                await anyio.sleep(POLLING_SECONDS)


@contextmanager
def served_here(path: Path, server: web.Server) -> Iterator[None]:
    """Let the requests of this event loop reach a server without its socket, during a block."""
    place = str(path), asyncio.get_running_loop()
    _servers[place] = server
    try:
        yield
    finally:
        del _servers[place]


def session_at(path: Path) -> aiohttp.ClientSession:
    """Return a session that adds nothing to requests, changes nothing in answers, and repeats nothing."""
    return aiohttp.ClientSession(
        connector=_Connector(str(path), force_close=True, limit=0),
        timeout=aiohttp.ClientTimeout(),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
        middlewares=(_once,),
    )


async def _once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Hide a lost connection from aiohttp, which would send a PUT or a DELETE again."""
    try:
        return await send(request)
    except (aiohttp.ClientError, ConnectionError) as error:
        raise CutOffError from error


class _Connector(aiohttp.UnixConnector):
    @override  # aiohttp documents this method for subclasses
    async def _create_connection(self, *_arguments: object, **_options: object) -> ResponseHandler:
        loop = asyncio.get_running_loop()
        # Look first: a connection that is closed again would still cost the serving worker a descriptor.
        with _or_not_served(), socket.socket(socket.AF_UNIX) as probe:  # type: ignore[attr-defined, unused-ignore]
            if _is_spare(probe):
                raise NoDescriptorError
        server = _servers.get((self.path, loop))
        connection = connection_to(self.path) if server is None else await self._paired_with(server)
        # From here on the transport owns the socket, and closes it after a cancellation.
        _, protocol = await loop.create_unix_connection(partial(ResponseHandler, loop), sock=connection)
        return protocol

    async def _paired_with(self, server: web.Server) -> socket.socket:
        loop = asyncio.get_running_loop()
        with _or_not_served():
            ours, theirs = socket.socketpair()
        with ExitStack() as on_error:
            on_error.enter_context(ours)  # closing it also ends the server's side
            await loop.connect_accepted_socket(server, theirs)
            if _servers.get((self.path, loop)) is not server:  # it has begun to stop, and may have missed this one
                raise NotServedError
            on_error.pop_all()
        return ours
