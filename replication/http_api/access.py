"""Checks that a client may use the HTTP API, and answers every request in JSON.

Without a token, the API is served on the loopback interface only. Web pages in a browser must not reach it there. A
page of another site is recognised by its Origin header, and a page whose host name was made to resolve to 127.0.0.1 by
its Host header. With a token, every request except those to `/health` and `/ready` needs it. The node's own web page
asks its user for the token.
"""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http.client import responses
from urllib.parse import unquote_to_bytes, urlsplit

import anyio
from aiohttp import web

from calliope import CalliopeError
from replication.addresses import is_loopback
from replication.complaints import printable
from replication.http_api.answers import RefusedRequestError, refusal, refused
from replication.http_api.tokens import Tokens
from replication.http_api.traffic import TRAFFIC

SENDING_SECONDS = 60.0
"""How long a client may take to read an answer. Feeds have a limit of their own."""

ON_ASKED = web.AppKey[Callable[[asyncio.BaseTransport], None]]("on_asked")
"""Called with each connection that sends a request."""

IS_BEYOND_LIMIT = web.AppKey[Callable[[web.Request], bool]]("is_beyond_limit")
"""Returns whether a request came over more connections than the node serves at the same time."""

TOKEN = web.AppKey("token", Tokens)
"""The tokens of which clients must send one."""

OPEN_PATHS = ("/health", "/ready")

PAGE = "/ui"
"""The path of the web page. What it shows comes from `/ui/data/…`, with the token if there is one."""

PAGE_FILES = f"{PAGE}/files/"
"""How the paths of the page's own files begin. They contain no data, so they need no token."""

_ILL_ENCODED = re.compile("%(?![0-9A-Fa-f]{2})")

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_log = logging.getLogger("replication.http_api")


@web.middleware
async def greeting(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Mark the connection of a request as one that stays open."""
    if request.transport is not None:
        request.app[ON_ASKED](request.transport)
    return await handler(request)


@web.middleware
async def sending(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Send the answer, and close the connection of a client that does not read it."""
    response = await handler(request)
    if response.prepared:
        return response
    try:
        with anyio.fail_after(SENDING_SECONDS):
            await response.prepare(request)
            await response.write_eof()
    except TimeoutError:
        if request.transport is not None:
            request.transport.abort()
    return response


@web.middleware
async def counting(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Count requests, by method and status of the answer."""
    response = await handler(request)
    request.app[TRAFFIC].count(request.method, response.status)
    return response


@web.middleware
async def answering(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn errors into answers in JSON."""
    if request.app[IS_BEYOND_LIMIT](request):
        response = refusal(RefusedRequestError(503, "this node serves as many connections as it can; try again later"))
        response.force_close()
        return response
    try:
        _check(request)
        return await handler(request)
    except RefusedRequestError as error:
        response = refusal(error)
    except CalliopeError as error:
        response = refusal(refused(error))
        if response.status >= 500 and response.status != 504:
            asked = f"{request.method} {printable(request.path)}"
            _log.error("%s was answered with %d: %s", asked, response.status, error)
    except web.HTTPException as error:
        response = refusal(_translated(request, error))
        if "Allow" in error.headers:
            response.headers["Allow"] = error.headers["Allow"]
    except ConnectionError:
        raise
    except Exception:
        _log.exception("%s %s failed", request.method, printable(request.path))
        response = refusal(RefusedRequestError(500, "the request failed because of an error in the node; see its log"))
    if response.status == 401:
        response.headers["WWW-Authenticate"] = "Bearer"
    return response


def _check(request: web.Request) -> None:
    if "Origin" in request.headers and not _is_from_own_page(request):
        raise RefusedRequestError(403, "web pages have no access: a request must not have an Origin header")
    token = request.app[TOKEN]
    if not token:
        _check_host(request)
    elif request.path not in (*OPEN_PATHS, PAGE) and not request.path.startswith(PAGE_FILES):
        _check_token(request, token)
    _check_encoding(request.raw_path)


def _is_from_own_page(request: web.Request) -> bool:
    """Return whether the page at `/ui` sent a request: browsers name the origin of each page that changes something."""
    return request.path.startswith(f"{PAGE}/") and request.headers["Origin"].partition("://")[2] == request.host


def _check_host(request: web.Request) -> None:
    try:
        host = urlsplit(f"http://{request.host}").hostname or ""
    except ValueError:
        host = ""
    if not is_loopback(host):
        raise RefusedRequestError(403, f"Host must be a loopback address or localhost, not {request.host!r:.100}")


def _check_token(request: web.Request, tokens: Tokens) -> None:
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not tokens.admit(given.strip().encode(errors="surrogateescape")):
        raise RefusedRequestError(401, "the Authorization header must be 'Bearer' and the token of this node")


def _check_encoding(path: str) -> None:
    """Reject a path or parameter with an invalid encoding: otherwise two spellings could mean the same key."""
    with suppress(UnicodeDecodeError):
        unquote_to_bytes(path).decode()
        if not _ILL_ENCODED.search(path):
            return
    raise RefusedRequestError(400, f"a path must be percent-encoded UTF-8, as {path!r:.100} is not")


def _translated(request: web.Request, error: web.HTTPException) -> RefusedRequestError:
    if error.status == 404:
        return RefusedRequestError(404, f"there is no route {request.path!r:.200}; GET / lists the routes")
    if error.status == 405:
        return RefusedRequestError(
            405, f"{request.path!r:.200} does not support {request.method}; GET / lists the routes"
        )
    if isinstance(error, web.HTTPRequestEntityTooLarge):
        return RefusedRequestError(413, f"a body must have at most {request.client_max_size} bytes")
    return RefusedRequestError(error.status, responses.get(error.status, "the request was refused"))
