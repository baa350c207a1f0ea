"""`/documents/{name}`: y-websocket for the documents of a node. pycrdt is imported when the first editor connects."""

import logging
from typing import Any

from aiohttp import web

from replication.http_api.answers import RefusedRequestError
from replication.http_api.node_key import NODE
from replication.http_api.rights import READ_NAME, needs
from replication.http_api.route_declarations import WEBSOCKET, Taken
lazy from replication.http_api.keys import editors  # it needs an extra

_EDITORS = web.AppKey("editors", list[Any])
"""Contains the `Editors` of the application, once it has them."""

_log = logging.getLogger("replication.http_api")


def add_documents(app: web.Application) -> None:
    """Add the route to the application of a node."""
    app[_EDITORS] = []
    app.router.add_get("/documents/{document:(?s:.+)}", edit_document, allow_head=False)
    app.on_shutdown.append(_end)
    has_warned = False

    async def explain_refusal(request: web.Request, _: web.StreamResponse) -> None:
        nonlocal has_warned
        if "Upgrade" in request.headers and request.path.rstrip("/") == "/documents" and not has_warned:
            has_warned = True
            _log.warning(
                "a WebSocket names no document. @hocuspocus/provider does that, and speaks another protocol; connect "
                "with the WebsocketProvider of y-websocket"
            )

    app.on_response_prepare.append(explain_refusal)


@needs(READ_NAME)
async def edit_document(request: web.Request) -> web.StreamResponse:
    """Read and change a Yjs document with y-websocket."""
    if not web.WebSocketResponse().can_prepare(request):
        raise RefusedRequestError(426, "this route is a WebSocket; connect with y-websocket")
    made = request.app[_EDITORS]
    if not made:
        try:
            made.append(editors.Editors(request.app[NODE]))
        except ModuleNotFoundError as error:
            _log.error("an editor is refused: %s", error)  # a browser does not show the answer
            raise RefusedRequestError(501, str(error)) from error
    response: web.StreamResponse = await made[0].serve(request)
    return response


# Unlike `takes`, this allows any parameter: y-websocket has no other way to send something to an access function.
edit_document.taken = Taken((), None, is_named=True, answers=WEBSOCKET)  # type: ignore[attr-defined]


async def _end(app: web.Application) -> None:
    for each in app[_EDITORS]:
        await each.end()
