"""Forwards a WebSocket to the serving worker, message by message, with its subprotocol and its close code."""

import aiohttp
import anyio
from aiohttp import WSCloseCode, WSMsgType
from yarl import URL

from calliope.runtime.background_tasks import single_error
from calliope.web.protocol import Receive, Scope, Send
from calliope.web.stopping import until_stopped
from replication.asgi.connecting import CutOffError, NotServedError, headers_of, when_served
from replication.asgi.forwarding import refuse, refuse_for_now

_ONLY_REPORTED = (0, 1005, 1006, 1015)
"""Close codes that say that there was none. They must not be sent (RFC 6455, section 7.4.1)."""


async def forward_websocket(
    session: aiohttp.ClientSession, url: URL, scope: Scope, receive: Receive, send: Send
) -> None:
    """Forward a WebSocket until one side closes it. If a worker stops or dies, the client gets the code 1012."""

    async def attempt() -> aiohttp.ClientWebSocketResponse[bool]:
        protocols = scope.get("subprotocols") or ()
        return await session.ws_connect(url, headers=headers_of(scope), protocols=protocols, max_msg_size=0)

    await receive()
    try:
        served = await when_served(attempt, is_repeatable=True)
    except aiohttp.WSServerHandshakeError as error:
        await refuse(scope, send, max(error.status, 400), f"the WebSocket was refused with the status {error.status}")
        return
    except (NotServedError, CutOffError) as error:
        await refuse_for_now(scope, send, error)
        return
    code: int = WSCloseCode.GOING_AWAY
    closing: tuple[int, str] | None = WSCloseCode.SERVICE_RESTART, ""

    async def from_client() -> None:
        nonlocal code, closing
        while (message := await receive())["type"] == "websocket.receive":
            try:
                text = message.get("text")
                await (served.send_bytes(message["bytes"]) if text is None else served.send_str(text))
            except ConnectionError:
                return  # `to_client` passes on the last messages and the close code
        code, closing = message.get("code", 1005), None
        tasks.cancel_scope.cancel()

    async def to_client() -> tuple[int, str]:
        while (message := await served.receive()).type in (WSMsgType.TEXT, WSMsgType.BINARY):
            await send({"type": "websocket.send", "text" if message.type is WSMsgType.TEXT else "bytes": message.data})
        if message.type is WSMsgType.CLOSE:
            return message.data or WSCloseCode.OK, message.extra or ""
        return WSCloseCode.SERVICE_RESTART, ""

    try:
        await send({"type": "websocket.accept", "subprotocol": served.protocol})
        with single_error(), until_stopped():
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(from_client)
                closing = await to_client()
                tasks.cancel_scope.cancel()
        if closing is not None:
            await send({"type": "websocket.close", "code": int(closing[0]), "reason": closing[1]})
    except OSError:
        return  # this is how an ASGI server says that the client has left
    finally:
        with anyio.move_on_after(1, shield=True):
            await served.close(code=WSCloseCode.GOING_AWAY if code in _ONLY_REPORTED else code)
