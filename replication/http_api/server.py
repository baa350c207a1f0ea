"""The HTTP server of a node."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import anyio
from aiohttp import web

from calliope.journal import Journal
from calliope.runtime.background_tasks import owned
from replication.addresses import is_loopback, joined, parsed
from replication.complaints import Complaints
from replication.http_api import client_routes, stream_routes
from replication.http_api.access import IS_BEYOND_LIMIT, ON_ASKED, add_headers, answering, counting, greeting, sending
from replication.http_api.answers import RefusedRequestError, answer
from replication.http_api.bodies import BODY_BYTES_MAX
from replication.http_api.cluster import cluster_routes, home_routes
from replication.http_api.feeds import FEEDS, Feeds
from replication.http_api.guard import ticket_routes
from replication.http_api.keys import document_routes, key_routes
from replication.http_api.keys.conditional import CONDITIONAL, ConditionalChanges
from replication.http_api.keys.observed import OBSERVED, ObservedValues
from replication.http_api.node_key import NODE
from replication.http_api.page.routes import HEADERS, add_page, show_file
from replication.http_api.page.settings import PageSettings
from replication.http_api.protocol import protocol_of
from replication.http_api.rights import Rights
from replication.http_api.tokens import TOKEN, Access, AccessRequest, Token, Tokens, tokens_of
from replication.http_api.traffic import TRAFFIC, Traffic
from replication.node import Node
from replication.transports.listening import listening
from replication.transports.server_log import ServerLog
from replication.transports.strangers import Strangers

__all__ = [
    "CONNECTIONS_MAX",
    "HEADERS",
    "Access",
    "AccessRequest",
    "IsBeyondLimit",
    "OnAsked",
    "PageSettings",
    "RefusedRequestError",
    "Rights",
    "Token",
    "Tokens",
    "answer",
    "application",
    "guarded",
    "serving",
    "serving_application",
    "show_file",
]

ASKING_SECONDS = 10.0
"""How long a new connection may take to send a request."""

IDLE_SECONDS = 180.0
"""How long a connection may be idle between requests. Proxies close their connections earlier (nginx after 60 s, Caddy
after 2 minutes), so they never send a request over a connection that this server is closing."""

CONNECTIONS_MAX = 1024
"""How many connections are served at the same time. Requests over further connections are answered with 503."""

REFUSALS_MAX = 128
"""How many connections are answered with 503 at the same time. Further ones wait until one of them has ended."""

ENDING_SECONDS = 2.0
"""How long running requests may take when the server stops."""

_log = logging.getLogger("replication.http_api")


OnAsked = Callable[[asyncio.BaseTransport], None]
"""Called with each connection that sends a request."""

IsBeyondLimit = Callable[[web.Request], bool]
"""Returns whether to refuse a request because there are too many connections."""


def application(
    node: Node,
    token: bytes | Tokens,
    on_asked: OnAsked = lambda transport: None,
    is_beyond_limit: IsBeyondLimit = lambda request: False,
    page: PageSettings = PageSettings(),  # noqa: B008 - it is frozen
) -> web.Application:
    """Return the HTTP API of a node, with the web page. The node must stay open as long as the API is in use.

    Args:
        node: the node to serve.
        token: the token that clients must send. `Tokens` can be replaced while it runs, and an `Access` adds other
            origins and a function that decides. `Tokens(admit_all=True)` admits every user of the machine.
        on_asked: called with each connection that sends a request.
        is_beyond_limit: returns whether to refuse a request because there are too many connections.
        page: what the web page shows and may change.

    Raises:
        ValueError, TypeError: the token is too short, or not bytes.
    """
    app = guarded(token, on_asked, is_beyond_limit)
    app[NODE], app[OBSERVED], app[CONDITIONAL] = node, ObservedValues(), ConditionalChanges()
    for module in (cluster_routes, home_routes, key_routes, stream_routes, ticket_routes, client_routes):
        app.add_routes(module.routes)
    document_routes.add_documents(app)
    add_page(app, node.journal, page)
    return app


def guarded(token: bytes | Tokens, on_asked: OnAsked, is_beyond_limit: IsBeyondLimit) -> web.Application:
    """Return an application without routes that checks and answers requests as the HTTP API does.

    The arguments are those of `application`.
    """
    app = web.Application(middlewares=[greeting, sending, counting, answering], client_max_size=BODY_BYTES_MAX)
    app[TOKEN], app[TRAFFIC], app[FEEDS] = tokens_of(token), Traffic(), Feeds()
    app[ON_ASKED], app[IS_BEYOND_LIMIT] = on_asked, is_beyond_limit
    app.on_response_prepare.append(add_headers)
    app.on_shutdown.append(app[FEEDS].end)
    return app


def checked_place(address: str, token: bytes | Tokens) -> tuple[str, int]:
    """Return the host and port at which to serve the API.

    Raises:
        ValueError, TypeError: the address is invalid, other machines could reach it without a token, or the token is
            too short.
    """
    host, port = parsed(address, port_minimum=0)
    if not tokens_of(token) and not is_loopback(host):
        raise ValueError(
            f"the HTTP API must be served on a loopback address such as 127.0.0.1, not on {host!r}: "
            "without a token any client could write"
        )
    return host, port


def serving(
    node: Node,
    address: str,
    token: bytes | Tokens,
    *,
    page: PageSettings = PageSettings(),  # noqa: B008 - it is frozen
) -> AbstractAsyncContextManager[str]:
    """Serve the HTTP API and the web page of a node during a block, which receives the URL.

    Args:
        node: an open node.
        address: "host:port"; with port 0 the system picks a free port.
        token: as for `application`. `admit_all` is allowed only with a loopback address.
        page: what the web page shows and may change.

    Raises:
        ValueError, TypeError: as for `checked_place`.
        ListenError: the server cannot listen at the address.
    """
    return serving_application(
        lambda on_asked, is_beyond_limit: application(node, token, on_asked, is_beyond_limit, page), address, token
    )


def serving_journal(
    journal: Journal,
    address: str,
    token: bytes | Tokens,
    *,
    page: PageSettings = PageSettings(),  # noqa: B008 - it is frozen
) -> AbstractAsyncContextManager[str]:
    """Serve the web page of a journal without a node; the arguments and errors are those of `serving`."""

    def made(on_asked: OnAsked, is_beyond_limit: IsBeyondLimit) -> web.Application:
        app = guarded(token, on_asked, is_beyond_limit)
        add_page(app, journal, page)
        return app

    return serving_application(made, address, token)


@asynccontextmanager
async def serving_application(
    made: Callable[[OnAsked, IsBeyondLimit], web.Application], address: str, token: bytes | Tokens
) -> AsyncIterator[str]:
    """Serve an application, made by `guarded`, during a block, which receives the URL."""
    host, port = checked_place(address, token)
    listener = await listening(host, port)
    complaints = Complaints(_log, asyncio.get_running_loop().time)
    strangers: Strangers
    runner = web.AppRunner(
        made(lambda transport: strangers.make_known(transport), lambda request: _is_beyond(runner, request)),
        handle_signals=False,
        handler_cancellation=True,
        shutdown_timeout=ENDING_SECONDS,
    )
    try:
        await runner.setup()
        strangers = _strangers(runner, complaints)
        try:
            async with owned(lambda: strangers.take_from(listener)):
                yield f"http://{joined(host, listener.getsockname()[1])}"
        finally:
            with anyio.CancelScope(shield=True):
                await strangers.aclose()
    finally:
        with anyio.CancelScope(shield=True):
            await runner.cleanup()
        listener.close()


def _is_beyond(runner: web.AppRunner, request: web.Request) -> bool:
    """Return whether a request came over a connection that is not among the oldest `CONNECTIONS_MAX`."""
    assert runner.server is not None
    connections = runner.server.connections  # oldest first
    return len(connections) > CONNECTIONS_MAX and request.protocol not in connections[:CONNECTIONS_MAX]


def _strangers(runner: web.AppRunner, complaints: Complaints) -> Strangers:
    server = runner.server
    assert server is not None
    return Strangers(
        lambda: protocol_of(
            server, access_log=None, logger=ServerLog(_log, complaints), keepalive_timeout=IDLE_SECONDS
        ),
        None,
        ASKING_SECONDS,
        complaints,
        is_full=lambda: len(server.connections) >= CONNECTIONS_MAX + REFUSALS_MAX,
        strangers_max=2 * (CONNECTIONS_MAX + REFUSALS_MAX),  # never reached, so no new client displaces an older one
    )
