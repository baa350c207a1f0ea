"""Lets pages of the node's own origin and of listed origins use the API, and refuses all other pages.

A proxy may replace Host and end TLS, so the node does not know its own origin. It relies on what the browser says.
"""

from urllib.parse import urlsplit

from aiohttp import web

from replication.addresses import is_loopback
from replication.http_api.answers import RefusedRequestError
from replication.http_api.tokens import TOKEN, Access

PREFLIGHT_SECONDS = 600
"""How long a browser may remember the answer to a preflight request."""


def is_listed(request: web.Request) -> bool:
    """Return whether a page of a listed origin sent a request."""
    access = request.app[TOKEN]
    return isinstance(access, Access) and request.headers.get("Origin") in access.origins


def check_origin(request: web.Request, *, has_token: bool) -> None:
    """Refuse the request of a page whose origin is neither the node's own nor listed.

    Args:
        request: the request.
        has_token: whether its Authorization header has a valid token.
    """
    origin = request.headers.get("Origin")
    if origin is not None and not is_listed(request) and not _is_own(origin, request, has_token=has_token):
        raise RefusedRequestError(
            403, f"pages of the origin {origin!r:.100} have no access; list it with --http-origin or Access(origins=…)"
        )


def _is_own(origin: str, request: web.Request, *, has_token: bool) -> bool:
    if (site := request.headers.get("Sec-Fetch-Site")) is not None:  # no script can set this header
        return site == "same-origin"
    scheme, _, host = origin.partition("://")
    # Browsers send no Sec-Fetch-Site over plain HTTP to other machines. But they send an Authorization header to
    # another origin only after a preflight request, which the node refuses.
    return host == request.host or (has_token and scheme == "http" and not _is_loopback(host))


def check_host(request: web.Request) -> None:
    """Refuse the request of a page whose host name was made to resolve to this machine (DNS rebinding)."""
    if not _is_loopback(request.host):
        raise RefusedRequestError(403, f"Host must be a loopback address or localhost, not {request.host!r:.100}")


def _is_loopback(host_and_port: str) -> bool:
    try:
        return is_loopback(urlsplit(f"http://{host_and_port}").hostname or "")
    except ValueError:
        return False


def preflight(request: web.Request) -> web.Response | None:
    """Return the answer to the preflight request of a listed origin, or None for any other request."""
    if request.method != "OPTIONS" or "Access-Control-Request-Method" not in request.headers or not is_listed(request):
        return None
    asked = request.headers.get("Access-Control-Request-Headers", "")  # the application's function may need any header
    headers = {
        "Access-Control-Allow-Methods": "GET, HEAD, POST, DELETE",
        "Access-Control-Allow-Headers": asked if asked.isascii() and asked.isprintable() else "",
        "Access-Control-Max-Age": str(PREFLIGHT_SECONDS),
    }
    return web.Response(status=204, headers=headers)


def headers_for(request: web.Request) -> dict[str, str]:
    """Return the headers of every answer to a request, refusals and feeds included."""
    # A cache in a proxy must not give the answer to a caller with other rights or of another origin.
    headers = {"Cache-Control": "no-store", "Vary": "Origin", "X-Content-Type-Options": "nosniff"}
    if is_listed(request):
        headers["Access-Control-Allow-Origin"] = request.headers["Origin"]
        headers["Access-Control-Allow-Credentials"] = "true"
        headers["Access-Control-Expose-Headers"] = "ETag, Calliope-Observed, Allow, WWW-Authenticate"
    return headers
