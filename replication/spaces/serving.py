"""The port of a hub."""

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
from aiohttp import web

from calliope.runtime.background_tasks import owned
from replication.addresses import joined
from replication.complaints import Complaints
from replication.http_api.protocol import protocol_of
from replication.http_api.server import ENDING_SECONDS, IDLE_SECONDS
from replication.spaces.routes import Routes
from replication.spaces.tables import Tables
from replication.transports.listening import listening
from replication.transports.server_log import ServerLog
from replication.transports.strangers import Strangers
from replication.transports.websocket_connection import Patience

STRANGERS_MAX = 1024
"""How many connections may wait to send their first request. After a restart, all devices connect at once."""

LOOKUPS_MAX = 128
"""While more calls wait for the registry, no connection is accepted. Otherwise all handshakes would time out."""

_log = logging.getLogger("calliope.hub")


@asynccontextmanager
async def serving(
    routes: Routes, tables: Tables, host: str, port: int, tls: ssl.SSLContext | None
) -> AsyncIterator[str]:
    """Serve devices and HTTP during a block, which receives the address.

    Raises:
        ListenError: the hub cannot listen at the address.
    """
    complaints = Complaints(_log, asyncio.get_running_loop().time)
    options = {"access_log": None, "logger": ServerLog(_log, complaints), "keepalive_timeout": IDLE_SECONDS}
    runner: web.AppRunner
    seconds = Patience().greeting  # TLS and the first request take several round trips of a device's link
    strangers = Strangers(
        lambda: protocol_of(_server_of(runner), **options),
        tls,
        seconds,
        complaints,
        lambda: tables.waiting_count > LOOKUPS_MAX,
        strangers_max=STRANGERS_MAX,
    )
    app = routes.application(strangers.make_known)
    runner = web.AppRunner(app, handle_signals=False, handler_cancellation=True, shutdown_timeout=ENDING_SECONDS)
    with await listening(host, port) as listener:
        try:
            await runner.setup()
            async with owned(lambda: strangers.take_from(listener)):
                yield joined(host, listener.getsockname()[1])
        finally:
            with anyio.CancelScope(shield=True):
                routes.hang_up()  # the spaces have closed, unless a deadline has ended the wait for them
                await strangers.aclose()
                await runner.cleanup()


def _server_of(runner: web.AppRunner) -> web.Server:
    assert runner.server is not None
    return runner.server
