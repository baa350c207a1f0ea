"""`/client.js`: the JavaScript client. It contains no data, so it needs no token, and every origin may load it."""

from aiohttp import web

from calliope.web.client import CLIENT_HEADERS, client_source
from replication.http_api.access import CLIENT
from replication.http_api.rights import OPEN, needs

routes = web.RouteTableDef()


@routes.get(CLIENT)
@needs(OPEN)
async def show_client(request: web.Request) -> web.Response:
    """Return the JavaScript client."""
    return web.Response(body=client_source(), headers=CLIENT_HEADERS)
