"""`javascript_client`: serves `client.js`, the client for feeds and for the HTTP API of a node."""

from functools import cache
from importlib.resources import files
from typing import Any

from calliope.flow import Source
from calliope.web.responses import streaming_response

CLIENT_HEADERS = {
    "content-type": "text/javascript; charset=utf-8",
    "cache-control": "no-cache",  # after an upgrade, pages must get the client of the new release
    "access-control-allow-origin": "*",  # a browser loads a module from another origin only with this header
}


async def javascript_client(request: object) -> Any:
    """Return a response with the JavaScript client, an ES module that follows feeds without a gap.

    In FastAPI and Starlette, write `app.add_route("/client.js", javascript_client)`. In Django, this function is a
    view. The file contains no data, so it needs no check of the caller.

    Args:
        request: the request of FastAPI, Starlette, Litestar or Django. The response belongs to the same framework.

    Raises:
        TypeError: the request belongs to none of these frameworks.
    """
    return streaming_response(request, 200, dict(CLIENT_HEADERS), aiter(Source.single(client_source())))


@cache
def client_source() -> bytes:
    """Return the content of `client.js`."""
    return (files("calliope.web") / "client.js").read_bytes()
