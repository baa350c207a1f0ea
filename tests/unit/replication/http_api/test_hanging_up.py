"""A client that hangs up is no error of the node.

asyncio closes a transport as soon as it reads the end of the stream, and aiohttp cancels the handler one turn of the
event loop later. In between, each write raises. These tests close the transport themselves, to be exactly there.
"""

from contextlib import asynccontextmanager

import pytest
from aiohttp import ClientConnectionError, ClientSession, web
from aiohttp.test_utils import TestServer

from replication.http_api.rights import OPEN, needs
from replication.http_api.server import Tokens, guarded, serving_application

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def application_with(route: web.RouteDef) -> web.Application:
    app = guarded(Tokens(admit_all=True), lambda transport: None, lambda request: False)
    app.add_routes([route])
    return app


def on_its_own_port(app):
    return serving_application(lambda *_: app, "127.0.0.1:0", Tokens(admit_all=True))


@asynccontextmanager
async def on_a_plain_server(app):
    """As for a `SharedNode`, and for an application that serves the API itself."""
    async with TestServer(app) as server:
        yield str(server.make_url(""))


async def post_without_an_answer(url, **options):
    async with ClientSession() as client:
        with pytest.raises(ClientConnectionError):
            await client.post(f"{url}/orders", data=b"{}", **options)


@pytest.mark.parametrize("served", [on_its_own_port, on_a_plain_server])
async def test_a_client_that_hangs_up_just_before_its_answer_is_not_logged(served, caplog):
    @needs(OPEN)
    async def answer(request):
        request.transport.close()
        return web.json_response({})

    async with served(application_with(web.post("/orders", answer))) as url:
        await post_without_an_answer(url)
    assert caplog.messages == []


async def test_a_client_that_hangs_up_just_before_100_continue_is_not_logged(caplog):
    async def ask_for_the_body(request):
        request.transport.close()
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")  # as aiohttp does, before any middleware

    async def answer(request):
        raise AssertionError("a request without its body must not be served")

    async with on_its_own_port(application_with(web.post("/orders", answer, expect_handler=ask_for_the_body))) as url:
        await post_without_an_answer(url, expect100=True)
    assert caplog.messages == []


async def test_the_failure_of_another_connection_is_still_logged_and_answered(caplog):
    @needs(OPEN)
    async def answer(request):
        raise ConnectionResetError("the database has hung up")

    async with (
        on_its_own_port(application_with(web.post("/orders", answer))) as url,
        ClientSession() as client,
        client.post(f"{url}/orders") as response,
    ):
        assert response.status == 500
    assert "the database has hung up" in caplog.text
