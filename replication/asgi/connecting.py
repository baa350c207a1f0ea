"""How a worker waits for the serving worker, and what a forwarded request says about its client.

Each request has a connection of its own. So a failure to connect proves that nothing was sent, and the request can wait
for the next serving worker. On a reused connection, that could not be told from a request that was cut off.
"""

from collections.abc import Awaitable, Callable
from math import inf

import anyio
from aiohttp import web
from yarl import URL

from calliope.runtime.forks import keep_from_children
from calliope.web.protocol import Scope, as_url_text

TAKEOVER_SECONDS = 30.0
"""How long a request waits for a worker to take over."""

DESCRIPTOR_SECONDS = 2.0
"""How long a request waits for a free file descriptor. Not longer, because its client's connection holds one itself."""

POLLING_SECONDS = 0.2
"""How often a worker tries to take over, and a waiting request tries to connect."""

BACKLOG = 4096
"""How many connections can wait to be accepted. After a takeover, all waiting requests connect at once."""

CLIENT = "calliope-client"
"""The header with the scheme and the address of the client. Each forwarded request has it; no client can set it."""

OF_ONE_CONNECTION = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "expect"}
)
"""Headers that a proxy does not pass on (RFC 9110, section 7.6.1). The ASGI server has answered `Expect`."""


class NotServedError(Exception):
    """No worker serves the application. Nothing was changed."""


class NoDescriptorError(NotServedError):
    """This worker has too many open files to connect. Nothing was changed."""


class CutOffError(Exception):
    """The connection ended before an answer began. The request may have been carried out."""


async def when_served[T](attempt: Callable[[], Awaitable[T]], *, is_repeatable: bool) -> T:
    """Make a request as soon as a worker serves the application.

    Args:
        attempt: makes the request.
        is_repeatable: whether it is safe to send the request again if it is cut off.

    Raises:
        NotServedError, CutOffError: see these classes.
    """
    deadline, cut_off = anyio.current_time() + TAKEOVER_SECONDS, None
    lacks_since = inf
    while True:
        try:
            return await attempt()
        except NotServedError as error:
            now = anyio.current_time()
            lacks_since = min(lacks_since, now) if isinstance(error, NoDescriptorError) else inf
            if now >= min(deadline, lacks_since + DESCRIPTOR_SECONDS):
                raise (cut_off or error) from None  # an earlier attempt may have been carried out
        except CutOffError as error:
            cut_off = error
            if not is_repeatable or anyio.current_time() >= deadline:
                raise
        await anyio.sleep(POLLING_SECONDS)


def url_of(path: str, query: bytes = b"") -> URL:
    """Return the URL for a path and a query that are already encoded."""
    return URL.build(scheme="http", host="worker", path=path, query_string=as_url_text(query), encoded=True)


def headers_of(scope: Scope) -> list[tuple[str, str]]:
    """Return the headers to forward. `Host` and `Origin` stay as they are, because the access checks read them."""
    given = ((name.decode("latin-1").lower(), value.decode(errors="replace")) for name, value in scope["headers"])
    dropped = OF_ONE_CONNECTION | {CLIENT}
    headers = [(name, value) for name, value in given if name not in dropped and not name.startswith("sec-websocket-")]
    scheme = "https" if scope.get("scheme") in ("https", "wss") else "http"
    address, _ = scope.get("client") or ("unknown", 0)
    return [*headers, (CLIENT, f"{scheme} {address}")]


@web.middleware
async def as_sent_by_client(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Give a forwarded request the `scheme` and the `remote` that the ASGI server saw."""
    if request.transport is not None and not request.transport.is_closing():
        keep_from_children(request.transport.get_extra_info("socket").fileno())
    if CLIENT not in request.headers:
        return await handler(request)
    scheme, _, address = request.headers[CLIENT].partition(" ")
    return await handler(request.clone(scheme=scheme, remote=address))
