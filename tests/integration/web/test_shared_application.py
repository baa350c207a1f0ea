"""Servers forward to the one process that serves an aiohttp application, and take over from it."""

import os
import shutil
import ssl
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import aiohttp
import pytest
import trustme
from yarl import URL

from crdts import ORSet
from replication.asgi import SharedNode
from replication.asgi.election import private_socket
from tests.helpers.asgi_server import WAITING_SECONDS, uvicorn
from tests.helpers.nginx import nginx
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

APPLICATION = "tests.integration.web.echo_service:app"


@contextmanager
def two_workers():
    """Yield the serving worker and another. Each has its own port, so a test chooses where a request arrives."""
    with tempfile.TemporaryDirectory() as folder:
        worker = partial(uvicorn, APPLICATION, environment={"TMPDIR": folder, "FOLDER": folder})
        with (
            worker() as first,
            worker() as second,
        ):
            yield first, second, folder


@pytest.fixture(scope="module")
def workers():
    with two_workers() as (serving, forwarding, _):
        yield serving, forwarding
        assert "Traceback" not in serving.log + forwarding.log


@pytest.fixture
async def client():
    async with aiohttp.ClientSession() as session:
        yield session


async def test_a_request_arrives_as_its_client_wrote_it(workers, client):
    serving, forwarding = workers
    headers = {"Host": "shop.example", "Origin": "https://shop.example", "Calliope-Client": "http 127.0.0.1"}
    headers |= {"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "https"}
    url = URL(f"{forwarding.url}/a/b/echo/a%2Fb//%C3%A4/?x=%26&y", encoded=True)
    seen = await (await client.post(url, headers=headers, data=b"x" * 1_000_000)).json()
    assert (seen["pid"], seen["path"], seen["bytes"]) == (serving.process.pid, "/echo/a%2Fb//%C3%A4/?x=%26&y", 10**6)
    assert (seen["remote"], seen["scheme"]) == ("192.0.2.7", "https")
    received = {name.lower(): value for name, value in seen["headers"].items()}
    assert (received["host"], received["origin"]) == ("shop.example", "https://shop.example")


async def test_an_encoded_slash_does_not_end_the_prefix(workers, client):
    answer = await client.get(URL(f"{workers[1].url}/a/b%2Fecho/x", encoded=True))
    assert (answer.status, "not encoded" in await answer.text()) == (404, True)


@pytest.mark.parametrize("options", [{}, {"path": "/shop"}, {"shares_connections": True}])
async def test_requests_pass_through_nginx_with_tls(workers, client, options):
    authority, context = trustme.CA(), ssl.create_default_context()
    authority.configure_trust(context)
    with nginx(workers[1].url, authority=authority, **options) as url:
        assert (await (await client.get(f"{url}/a/b/echo/x", ssl=context)).json())["path"] == "/echo/x"


async def test_a_websocket_keeps_its_messages_its_protocol_and_its_close_code(workers, client):
    with nginx(workers[1].url, websockets=True) as url:
        async with client.ws_connect(f"{url}/a/b/talk", protocols=["other", "chat"]) as socket:
            assert socket.protocol == "chat"
            await socket.send_str("")
            await socket.send_bytes(b"\xff" * 300_000)
            await socket.send_str("bye")
            assert [await socket.receive_str(), await socket.receive_bytes()] == ["", b"\xff" * 300_000]
            closing = await socket.receive()
            assert (closing.data, closing.extra) == (4401, "as you wish")
    with pytest.raises(aiohttp.WSServerHandshakeError, match="404"):
        await client.ws_connect(f"{workers[1].url}/a/b/nothing")


async def test_a_worker_takes_over_repeats_no_change_and_stops_with_open_feeds(client):
    with two_workers() as (serving, other, folder):
        url = f"{other.url}/a/b"
        events = await client.get(f"{url}/stream?type=text/event-stream")
        download = await client.get(f"{url}/stream?type=text/csv")
        socket = await client.ws_connect(f"{url}/talk")
        cut_off = await client.put(f"{url}/die")
        assert cut_off.status == 502
        assert "may or may not" in (await cut_off.json())["error"]
        serving.process.wait(WAITING_SECONDS)  # until then, its socket may still take a request and cut it off
        assert (await (await client.post(f"{url}/echo/")).json())["pid"] == other.process.pid
        with open(os.path.join(folder, "applied")) as applied:  # noqa: ASYNC230 - a few bytes
            assert applied.read() == "PUT\n"
        assert await events.read() == b"first\n"
        with pytest.raises(aiohttp.ClientPayloadError):
            await download.read()
        assert (await socket.receive()).data == 1012

        lines = await client.get(f"{url}/stream?type=application/x-ndjson")
        assert await lines.content.readline() == b"first\n"
        socket = await client.ws_connect(f"{url}/talk")
        other.process.terminate()
        assert await lines.read() == b""
        assert (await socket.receive()).data == 1012
        other.wait_until(lambda: "Application shutdown complete" in other.log)
        assert "Traceback" not in other.log


async def test_a_worker_whose_application_fails_says_so_and_stops(client):
    with two_workers() as (serving, other, _):
        await (await client.post(f"{other.url}/a/b/fail")).read()
        serving.wait_until(lambda: serving.process.poll() is not None)
        assert "its server stops: the follower died" in serving.log
        assert (await (await client.get(f"{other.url}/a/b/echo/")).json())["pid"] == other.process.pid


@pytest.mark.parametrize("is_whole_folder", [False, True])
async def test_one_worker_serves_again_after_the_temporary_folder_was_cleaned(client, is_whole_folder):
    with two_workers() as (first, second, folder):
        for _ in range(2):
            (path,) = Path(folder).glob("calliope-*/socket")  # noqa: ASYNC240 - one small folder
            (partial(shutil.rmtree, path.parent) if is_whole_folder else path.unlink)()
            answers = [await (await client.post(f"{each.url}/a/b/echo/")).json() for each in (first, second)]
            assert answers[0]["pid"] == answers[1]["pid"]
        serving, other = (first, second) if answers[0]["pid"] == first.process.pid else (second, first)
        serving.stop()
        assert (await (await client.post(f"{other.url}/a/b/echo/")).json())["pid"] == other.process.pid
        assert (first.log + second.log).count("was removed") == 2


@pytest.mark.parametrize("name", ["links", "socket"])
async def test_a_node_serves_keys_after_one_of_its_sockets_was_removed(tmp_path, name):
    shared = SharedNode(tmp_path / "shop.db", replica_id="web")
    async with shared.running():
        await shared.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        path = shared._key_socket().with_name(name)
        path.unlink()
        await until(path.exists)
        await shared.replicator.update("cart", ORSet, lambda cart: cart.add("rum"))
        assert (await shared.replicator.get("cart", ORSet)).value == {"tea", "rum"}


def test_the_socket_needs_a_private_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    folder = private_socket("shop").parent
    assert folder.stat().st_mode & 0o777 == 0o700
    folder.chmod(0o755)
    with pytest.raises(PermissionError, match="only this user can enter"):
        private_socket("shop")
