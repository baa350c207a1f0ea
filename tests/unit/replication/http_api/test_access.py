"""Access control and error responses of a node's HTTP API."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

import anyio
import pytest
from aiohttp import ClientError

from calliope import CorruptJournalError, StorageFullError, UntypedEvent
from replication import ListenError, Node
from replication.http_api import access, protocol, server
from replication.http_api.server import Tokens, checked_place, serving
from tests.unit.replication.http_api.http_nodes import MemoryNetwork, api, node_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PATIENCE_SECONDS = 20.0

TOKEN = "ünguessable-" + "k" * 16


async def status(api, path="/members", **headers):
    async with api.client.get(path, headers=headers) as response:
        assert (response.status < 400) == ("error" not in await response.json())
        return response.status


async def test_with_a_token_requests_without_it_are_rejected():
    async with api(token=TOKEN.encode()) as berlin:
        assert await status(berlin) == 401
        for wrong in ("", TOKEN, f"Basic {TOKEN}", "Bearer", f"Bearer {TOKEN}x", f"Bearer {TOKEN[:-1]}", "Bearer ü"):
            assert await status(berlin, Authorization=wrong) == 401, wrong
        assert await status(berlin, Authorization=f"Bearer {TOKEN}") == 200
        assert await status(berlin, Authorization=f"bearer {TOKEN}", Host="berlin.example:80") == 200
        assert await status(berlin, "/metrics/", Authorization="") == 401
        async with berlin.client.get("/keys") as response:
            assert response.headers["WWW-Authenticate"] == "Bearer"


async def test_the_health_check_needs_no_token():
    async with api(token=TOKEN.encode()) as berlin:
        assert await status(berlin, "/health") == 200


async def test_web_pages_do_not_reach_a_node():
    async with api() as berlin:
        assert await status(berlin, Origin="https://example.org") == 403
        assert await status(berlin, Origin="null") == 403
        for host in ("rebound.example", "rebound.example:80", "127.0.0.1.example", "10.0.0.1", "[::2]:80", "[", "a b"):
            assert await status(berlin, Host=host) == 403, host
        for host in ("127.0.0.1", "127.0.0.1:80", "localhost:80", "LOCALHOST", "[::1]:80"):
            assert await status(berlin, Host=host) == 200, host
    async with api(token=TOKEN.encode()) as berlin:
        assert await status(berlin, Origin="https://example.org", Authorization=f"Bearer {TOKEN}") == 403


@pytest.mark.parametrize(
    ("address", "token", "reason"),
    [
        ("0.0.0.0:80", Tokens(admit_all=True), "loopback address"),
        ("[::]:80", Tokens(admit_all=True), "loopback address"),
        ("example.org:80", Tokens(admit_all=True), "loopback address"),
        ("127.0.0.1:80", b"", r"the token is empty.*pass Tokens\(admit_all=True\)"),
        ("127.0.0.1:80", b"short", "at least 16 bytes, not 5"),
        ("127.0.0.1", Tokens(admit_all=True), "host:port"),
    ],
)
def test_an_address_reachable_from_other_machines_needs_a_token(address, token, reason):
    with pytest.raises(ValueError, match=reason):
        checked_place(address, token)


@pytest.mark.parametrize("kind", [Tokens, server.Access])
async def test_an_empty_list_of_tokens_admits_no_caller_until_tokens_are_loaded(kind, caplog):
    tokens = kind(*[])
    async with api(token=tokens) as berlin:
        assert (await status(berlin, Authorization=f"Bearer {TOKEN}"), caplog.messages) == (401, [])
        assert [await status(berlin), await status(berlin, Authorization="Bearer ")] == [401, 401]
        assert caplog.text.count("Tokens(admit_all=True)") == 1
        async with berlin.client.get("/keys") as refusal:
            assert "Tokens(admit_all=True)" in await refusal.text()
        tokens.replace(TOKEN.encode())
        assert [await status(berlin), await status(berlin, Authorization=f"Bearer {TOKEN}")] == [401, 200]


def test_a_program_must_say_which_callers_it_admits():
    node = Node.open("memory://", replica_id="berlin")
    for serve in (server.application, partial(serving, address="127.0.0.1:0")):
        with pytest.raises(TypeError, match="'token'"):
            serve(node)


def test_with_a_token_the_api_may_listen_on_any_address():
    assert checked_place("0.0.0.0:7400", b"k" * 16) == ("0.0.0.0", 7400)
    assert checked_place("[::1]:0", Tokens(admit_all=True)) == ("::1", 0)


async def test_an_address_in_use_is_an_error_of_its_own():
    async with (
        MemoryNetwork() as network,
        node_of(network, "berlin") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
    ):
        with pytest.raises(ListenError, match="cannot listen on 127"):
            async with serving(node, url.removeprefix("http://"), Tokens(admit_all=True)):
                pass


@asynccontextmanager
async def served() -> AsyncIterator[tuple[str, int]]:
    async with (
        MemoryNetwork() as network,
        node_of(network, "berlin") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
    ):
        host, _, port = url.removeprefix("http://").partition(":")
        yield host, int(port)


async def asked(connection):
    """Return the answer to a request for the node's health."""
    await connection.send(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
    with anyio.fail_after(PATIENCE_SECONDS):
        return await connection.receive()


async def test_a_connection_that_sends_no_request_is_closed(monkeypatch):
    monkeypatch.setattr(server, "ASKING_SECONDS", 0.02)
    async with served() as (host, port), await anyio.connect_tcp(host, port) as idle:
        await idle.send(b"GET /health HTTP/1.1\r\n")
        with anyio.fail_after(PATIENCE_SECONDS), pytest.raises((anyio.EndOfStream, anyio.BrokenResourceError)):
            await idle.receive()


@pytest.mark.slow
async def test_a_client_that_does_not_read_its_response_is_disconnected(monkeypatch):
    monkeypatch.setattr(access, "SENDING_SECONDS", 0.05)
    large = UntypedEvent("Said", {"text": "x" * 700_000})
    async with api() as berlin:
        await berlin.node.journal.event_stream("room", UntypedEvent).persist([large] * 16)
        async with berlin.client.get("/events") as response:
            with anyio.fail_after(PATIENCE_SECONDS):
                while berlin.client.server.runner.server.connections:
                    await anyio.lowlevel.checkpoint()
            with pytest.raises((ClientError, ConnectionError)):
                await response.read()
        assert await status(berlin) == 200


NO_REQUESTS = {
    "no method": b"\x16\x03\x01\x02\x00\r\n\r\n",
    "a header that is none": b"GET / HTTP/1.1\r\nHost localhost\r\n\r\n",
    "a path that is too long": b"GET /keys/" + b"a" * 20_000 + b" HTTP/1.1\r\n\r\n",
    "a body that is none": b"POST /keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
    "a body in no encoding": (
        b"POST /keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\nabc"
    ),
}


@pytest.mark.slow
async def test_invalid_requests_are_rejected_and_logged_in_few_lines_without_a_traceback(caplog):
    async with served() as (host, port):
        for request in NO_REQUESTS.values():
            for _ in range(5):
                async with await anyio.connect_tcp(host, port) as stranger:
                    await stranger.send(request)
                    with anyio.fail_after(PATIENCE_SECONDS):
                        head, _, body = (await stranger.receive()).partition(b"\r\n\r\n")
                        assert b" 400 " in head
                        assert json.loads(body)["error"]
        assert 0 < len(caplog.records) < 2 * len(NO_REQUESTS)
        assert all("sent invalid HTTP" in message for message in caplog.messages)
        assert not any(record.exc_info for record in caplog.records)


@pytest.mark.parametrize(
    ("header", "expected", "reason"),
    [
        (b"Expect: a-reply", 417, "the Expect header must be '100-continue', not 'a-reply'"),
        (b"Cookie: " + b"a" * 9_000, 400, "its URL and each of its headers must have at most 8190 bytes"),
        (b"Content-Length: 524288000", 413, "a body must have at most 2097152 bytes"),  # the body is never sent
    ],
    ids=["an expectation", "a long header", "a huge body"],
)
async def test_a_request_is_refused_by_its_headers_in_a_sentence(header, expected, reason):
    async with served() as (host, port):
        reader, writer = await asyncio.open_connection(host, port)
        with closing(writer), anyio.fail_after(PATIENCE_SECONDS):
            writer.write(b"POST /keys/k HTTP/1.1\r\nHost: localhost\r\n%b\r\n\r\n" % header)
            head = await reader.readuntil(b"\r\n\r\n")
            assert (int(head.split()[1]), b"application/json" in head) == (expected, True)
            assert json.loads(await reader.readuntil(b"}"))["error"].endswith(reason)


async def test_idle_connections_stay_open_longer_than_those_of_proxies(monkeypatch):
    protocols = []

    def protocol_of(*arguments, **options):
        protocols.append(protocol.protocol_of(*arguments, **options))
        return protocols[-1]

    monkeypatch.setattr(server, "protocol_of", protocol_of)
    async with served() as (host, port), await anyio.connect_tcp(host, port) as connection:
        assert b"200 OK" in await asked(connection)
    assert protocols[0].keepalive_timeout > 120  # Caddy; nginx closes its connections after 60 s


async def test_a_request_over_too_many_connections_is_refused_at_once(monkeypatch):
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    async with (
        served() as (host, port),
        await anyio.connect_tcp(host, port) as a,
        await anyio.connect_tcp(host, port) as b,
    ):
        for connection in (a, b, a):
            assert b"200 OK" in await asked(connection)
        async with await anyio.connect_tcp(host, port) as c:
            refused = await asked(c)
            assert b"503 Service Unavailable" in refused
            assert b"as many connections as it can" in json.loads(refused.partition(b"\r\n\r\n")[2])["error"].encode()
            with anyio.fail_after(PATIENCE_SECONDS), pytest.raises((anyio.EndOfStream, anyio.BrokenResourceError)):
                await c.receive()
        assert b"200 OK" in await asked(a)


@pytest.mark.slow
async def test_all_clients_that_connect_at_one_moment_are_answered():
    answers = []

    async def one(host: str, port: int) -> None:
        async with await anyio.connect_tcp(host, port) as connection:
            answers.append((await asked(connection)).split(b"\r\n")[0])

    async with served() as (host, port), anyio.create_task_group() as clients:
        for _ in range(300):
            clients.start_soon(one, host, port)
    assert answers == [b"HTTP/1.1 200 OK"] * 300


async def test_a_connection_stays_open_for_further_requests(monkeypatch):
    for seconds in (0.02 * 2**attempt for attempt in range(12)):  # on a busy machine, the first request can be too late
        monkeypatch.setattr(server, "ASKING_SECONDS", seconds)
        async with served() as (host, port):
            deadline = anyio.current_time() + seconds
            async with await anyio.connect_tcp(host, port) as one:
                with suppress(anyio.EndOfStream, anyio.BrokenResourceError):
                    await asked(one)
                if anyio.current_time() >= deadline:
                    continue
                async with await anyio.connect_tcp(host, port) as idle:  # the server closes it after the timeout
                    with (
                        anyio.fail_after(PATIENCE_SECONDS),
                        pytest.raises((anyio.EndOfStream, anyio.BrokenResourceError)),
                    ):
                        await idle.receive()
                assert b"200 OK" in await asked(one)
                return
    pytest.fail("no first request was answered in time")


async def test_missing_pages_are_reported_in_json():
    async with api() as berlin:
        assert "GET /" in (await berlin.get("/nothing", 404))["error"]
        assert "POST" in (await berlin.post("/keys", 405))["error"]
        async with berlin.client.post("/keys") as response:
            assert set(response.headers["Allow"].split(",")) == {"GET", "HEAD"}


@pytest.mark.slow
async def test_every_route_answers_head_as_it_answers_get():
    async with api() as berlin:
        await berlin.do("k", "GCounter", "increment")
        await berlin.post("/streams/s/events", type="Said", data={})
        paths = [route["path"] for route in (await berlin.get("/"))["routes"] if route["method"] == "GET"]
        assert len(paths) > 10
        for path in paths:
            named = path.replace("{key}", "k").replace("{stream}", "s")
            name = {"/key": "?name=k", "/stream": "?name=s"}.get("/" + path.split("/")[1], "")
            async with berlin.client.head(named + name) as response:
                assert (path, response.status, await response.read()) == (path, 200, b"")


@pytest.mark.parametrize(
    ("error", "expected"),
    [(StorageFullError("no room"), 507), (CorruptJournalError("a page"), 500), (RuntimeError("secret"), 500)],
    ids=lambda value: type(value).__name__,
)
async def test_the_client_gets_an_error_and_the_node_continues(error, expected, caplog):
    async with api() as berlin:
        berlin.fail(error)
        answer = await berlin.get("/streams", expected)
        assert ("secret" in answer["error"], len(caplog.records)) == (False, 1)
        assert await status(berlin) == 200
