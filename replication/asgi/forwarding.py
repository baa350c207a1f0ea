"""Forwards an HTTP request to the serving worker, and streams its answer back."""

from collections.abc import AsyncIterator
from contextlib import nullcontext

import aiohttp
import anyio
import msgspec
from yarl import URL

from calliope.runtime.background_tasks import single_error
from calliope.runtime.waking import wait_forever
from calliope.web.protocol import Message, Receive, Scope, Send
from calliope.web.stopping import until_stopped
from replication.asgi.connecting import (
    OF_ONE_CONNECTION,
    CutOffError,
    NoDescriptorError,
    NotServedError,
    headers_of,
    when_served,
)

_NOT_SERVED = "no worker serves this application now; nothing was changed; try again later"
_NO_DESCRIPTOR = "this worker has too many open connections; nothing was changed; try again later"
_CUT_OFF = "the serving worker ended before it answered; the request may or may not have been carried out"
_EVENTS, _LINES = "text/event-stream", "application/x-ndjson"
_NOT_PASSED_BACK = OF_ONE_CONNECTION | {"date", "server"}  # the ASGI server adds its own


async def forward_request(session: aiohttp.ClientSession, url: URL, scope: Scope, receive: Receive, send: Send) -> None:
    """Forward a request, until its answer is complete or its client has left."""
    first = await receive()
    if first["type"] != "http.request":
        return
    is_whole = not first.get("more_body")
    has_read_body = anyio.Event()
    with single_error():
        async with anyio.create_task_group() as tasks:

            async def parts(message: Message) -> AsyncIterator[bytes]:
                while message["type"] == "http.request":
                    yield message.get("body", b"")
                    if not message.get("more_body"):
                        has_read_body.set()
                        return
                    message = await receive()
                tasks.cancel_scope.cancel()
                await wait_forever()  # ending here would pass off a part of the body as the whole

            async def attempt() -> aiohttp.ClientResponse:
                body = (first.get("body") or None) if is_whole else parts(first)
                return await session.request(
                    scope["method"], url, headers=headers_of(scope), data=body, allow_redirects=False
                )

            async def end_with_client() -> None:
                if not is_whole:
                    await has_read_body.wait()
                await receive()
                tasks.cancel_scope.cancel()

            tasks.start_soon(end_with_client)
            try:
                answer = await when_served(attempt, is_repeatable=is_whole and scope["method"] in ("GET", "HEAD"))
            except NotServedError as error:
                await refuse_for_now(scope, send, error)
            except CutOffError:
                await refuse(scope, send, 502, _CUT_OFF)
            else:
                try:
                    await _pass_back(answer, send)
                finally:
                    answer.close()
            tasks.cancel_scope.cancel()


async def _pass_back(answer: aiohttp.ClientResponse, send: Send) -> None:
    headers = [(name.lower(), value) for name, value in answer.raw_headers]
    headers = [(name, value) for name, value in headers if name.decode("latin-1") not in _NOT_PASSED_BACK]
    is_feed = answer.content_type in (_EVENTS, _LINES) and answer.content_length is None
    if is_feed and "content-encoding" not in answer.headers:
        headers.append((b"content-encoding", b"identity"))  # a `GZipMiddleware` would hold the lines back
    await send({"type": "http.response.start", "status": answer.status, "headers": headers})
    unsent = b""
    try:
        with until_stopped() if is_feed else nullcontext():
            async for received in answer.content.iter_any():
                unsent += received
                end = unsent.rfind(b"\n") + 1 if is_feed else len(unsent)  # a feed never stops in the middle of a line
                await send({"type": "http.response.body", "body": unsent[:end], "more_body": True})
                unsent = unsent[end:]
    except aiohttp.ClientError:
        # A client of server-sent events reconnects after any end. Others must see that their answer is incomplete: the
        # ASGI server closes the connection of an unfinished response.
        if answer.content_type != _EVENTS:
            return
    await send({"type": "http.response.body", "body": unsent if answer.content.at_eof() else b""})


async def refuse_for_now(scope: Scope, send: Send, error: NotServedError | CutOffError) -> None:
    """Answer with 503, because a request or a WebSocket handshake has not reached the application."""
    if not isinstance(error, NoDescriptorError):
        await refuse(scope, send, 503, _NOT_SERVED)
        return
    # An idle connection would keep the descriptor that other requests wait for. HTTP/2 forbids this header.
    closes = scope["type"] == "http" and scope.get("http_version", "1.1") == "1.1"
    await refuse(scope, send, 503, _NO_DESCRIPTOR, *([(b"connection", b"close")] if closes else []))


async def refuse(scope: Scope, send: Send, status: int, reason: str, *more_headers: tuple[bytes, bytes]) -> None:
    """Answer a request or a WebSocket handshake with an error in JSON."""
    kind = "http" if scope["type"] == "http" else "websocket.http"
    if kind != "http" and "websocket.http.response" not in (scope.get("extensions") or {}):
        await send({"type": "websocket.close"})  # such a server can only answer with 403
        return
    body = msgspec.json.encode({"error": reason})
    headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body)), *more_headers]
    await send({"type": f"{kind}.response.start", "status": status, "headers": headers})
    await send({"type": f"{kind}.response.body", "body": body})
