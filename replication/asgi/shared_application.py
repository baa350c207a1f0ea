"""`SharedApplication`: an aiohttp application that one worker serves, as an ASGI application in every worker."""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import aiohttp
import anyio

from calliope.runtime.background_tasks import single_error
from calliope.web.lifespans import supervised
from calliope.web.protocol import Receive, Scope, Send, raw_path_below_mount
from replication.asgi.connecting import POLLING_SECONDS, url_of
from replication.asgi.election import Opened, private_socket, serve_when_elected
from replication.asgi.forwarding import forward_request, refuse
from replication.asgi.sockets import session_at
from replication.asgi.websockets import forward_websocket


class SharedApplication:
    """An ASGI application that forwards requests, feeds and WebSockets to the one worker that serves them.

    Mount it under any prefix, and enter `running` in the lifespan. Making it opens nothing, so a server can fork
    afterwards. When the serving worker ends, another takes over, and new requests wait for that. A request that may
    change something is never sent twice: if it is cut off, it is answered with 502.

    The application sees the client's headers, `scheme` and `remote`. Behind a proxy on the same machine every client
    has a loopback address, so the application must not trust one.

    Args:
        name: says what is served, such as the absolute path of a journal. All processes of one user on one machine that
            give the same name share one application.
        opened: returns an async context manager that yields a new `aiohttp.web.Application`. Only the serving worker
            calls it.
    """

    def __init__(self, name: str, opened: Opened) -> None:
        if not name or not isinstance(name, str):
            raise TypeError(f"name must be a text that says what is served, not {name!r:.100}")
        if not callable(opened):
            raise TypeError(f"opened must be a function that returns an async context manager, not {opened!r:.100}")
        self._name = name
        self._opened = opened
        self._socket: Path | None = None
        self._session: aiohttp.ClientSession | None = None

    def running(self, application: object = None) -> AbstractAsyncContextManager[None]:
        """Take part in serving during a block, which begins once some worker serves the application.

        If the application fails in this worker later, the error is logged, this worker stops, and another takes over.

        Args:
            application: ignored; it lets this method be the `lifespan` of a framework.

        Raises:
            JournalBusyError: a node that does not belong to these workers holds the journal.
            OSError: the system has no Unix sockets, or the folder for the socket is not private.
            Exception: what `opened` raises.
        """
        return supervised(self._running())

    @asynccontextmanager
    async def _running(self) -> AsyncIterator[None]:
        if self._session is not None:
            raise RuntimeError("this application is already running in this process; enter `running` once")
        path = private_socket(self._name)
        has_ended = anyio.Event()
        async with session_at(path) as session:
            self._socket, self._session = path, session
            try:
                with single_error():
                    async with anyio.create_task_group() as tasks:
                        tasks.start_soon(serve_when_elected, path, self._opened, has_ended)
                        await _until_served(path)
                        yield
                        has_ended.set()  # a cancellation would keep a node from writing its checkpoint
            finally:
                self._socket = self._session = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward a request or a WebSocket."""
        if scope["type"] not in ("http", "websocket"):
            raise ValueError(f"a mounted application gets no {scope['type']!r} scope: enter `running` in the lifespan")
        path = raw_path_below_mount(scope)
        if path is None:
            await refuse(scope, send, 404, "the prefix of this application must end at a slash that is not encoded")
        elif self._session is None:
            await refuse(scope, send, 503, "this application is not running: the lifespan must enter its `running()`")
        else:
            forward = forward_request if scope["type"] == "http" else forward_websocket
            await forward(self._session, url_of(path, scope.get("query_string", b"")), scope, receive, send)


async def _until_served(path: Path) -> None:
    while True:
        try:
            await (await anyio.connect_unix(path)).aclose()
        except FileNotFoundError, ConnectionError:
            await anyio.sleep(POLLING_SECONDS / 10)
        else:
            return
