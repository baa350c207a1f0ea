"""Answers invalid HTTP requests in JSON too, which aiohttp rejects before it looks for a route."""

import asyncio
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import LineTooLong

from replication.http_api.answers import RefusedRequestError, refusal


class JsonProtocol(web.RequestHandler):
    """One connection of the HTTP API."""

    __slots__ = ()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer with one sentence, and close the connection."""
        # aiohttp writes "100 Continue" before any middleware runs, so `sending` cannot notice that the client has left.
        if isinstance(exc, ConnectionError) and (self.transport is None or self.transport.is_closing()):
            raise exc  # aiohttp takes this for a disconnection, and logs no error
        super().handle_error(request, status, exc, message)  # logs the error, and raises if an answer has already begun
        lines = (message or "").strip().splitlines() if status < 500 else []
        if isinstance(exc, LineTooLong):  # aiohttp's message shows a Python bytearray
            lines = [f"its URL and each of its headers must have at most {self.max_line_size} bytes"]
        reason = (
            f"this is not a valid HTTP request: {lines[0].removesuffix(':'):.200}"
            if lines
            else "the request failed; see the log of the node"
        )
        response = refusal(RefusedRequestError(status, reason))
        response.force_close()
        return response

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send an answer. aiohttp refuses an unknown Expect header in plain text, before any middleware runs."""
        if resp.status == 417:
            expected = request.headers.get("Expect", "")
            resp = refusal(RefusedRequestError(417, f"the Expect header must be '100-continue', not {expected!r:.100}"))
        return await super().finish_response(request, resp, start_time)


def protocol_of(server: web.Server, **options: Any) -> JsonProtocol:
    """Return the protocol for a new connection to a server."""
    return JsonProtocol(server, loop=asyncio.get_running_loop(), **options)
