"""Connections through an HTTP proxy. Names under `.test` lead to this machine, if they lead anywhere."""

import asyncio
import logging
import os
import socket
import ssl
from base64 import b64encode
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trustme

from crdts import GCounter
from replication import Node
from replication.connections.links import Links
from replication.errors import ConnectionLostError
from replication.transports import dialling as dialling_module
from replication.transports import tunnels
from tests.helpers.tinyproxy import tinyproxy
from tests.integration.nodes.websocket_ends import SECONDS, dialling, impatient, listening, transport

SECRET = "s" * 32
within = asyncio.timeout
pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(autouse=True)
def network(monkeypatch):
    """Only `inside.test` resolves, and the machine's own proxy variables are gone."""
    real = socket.getaddrinfo

    def resolved(host, *rest, **named):
        if host not in ("127.0.0.1", "inside.test"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return real("127.0.0.1", *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", resolved)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def authority():
    return trustme.CA()


def serving(authority, name) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(name).configure_cert(context)
    return context


def trusting(authority) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(context)
    return context


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


@asynccontextmanager
async def proxy(*, answer=None, tls=None, leads_to=None):
    """Yield a proxy that leads every name to this machine, or that only gives an answer."""
    heads, tasks, asked = [], set(), asyncio.Event()

    async def pass_on(reader, writer):
        with suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
        writer.transport.abort()

    async def serve(reader, writer):
        tasks.add(asyncio.current_task())
        try:
            heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
            asked.set()
            if answer is not None:
                writer.write(answer)
                await reader.read()
                return
            far_reader, far = await asyncio.open_connection("127.0.0.1", leads_to or port_of(heads[-1].split()[1]))
            writer.write(b"HTTP/1.0 200 Connection established\r\nProxy-agent: test\r\n\r\n")
            await asyncio.gather(pass_on(reader, far), pass_on(far_reader, writer))
        except OSError:
            pass
        finally:
            writer.transport.abort()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls) as server:
        try:
            yield SimpleNamespace(at=f"127.0.0.1:{server.sockets[0].getsockname()[1]}", heads=heads, asked=asked)
        finally:
            async with within(SECONDS):  # no attempt may leave its connection open
                await asyncio.gather(*tasks)


async def carries(connection, listener) -> bool:
    message = os.urandom(300_000)
    await connection.send(message)
    return await listener.arrived.get() == message


@pytest.mark.parametrize("scheme", ["", "ws://", "wss://"])
@pytest.mark.parametrize("proxy_scheme", ["http", "https"])
async def test_a_peer_whose_name_only_the_proxy_knows_is_reached_with_credentials(
    scheme, proxy_scheme, authority, monkeypatch
):
    company = trustme.CA()
    monkeypatch.setattr(tunnels, "_default_context", lambda: trusting(company))
    server, client = (serving(authority, "hub.test"), trusting(authority)) if scheme == "wss://" else (None, None)
    async with (
        proxy(tls=serving(company, "127.0.0.1") if proxy_scheme == "https" else None) as middle,
        listening(secret=SECRET, tls_server=server) as hub,
        dialling(secret=SECRET, tls_client=client, proxy=f"{proxy_scheme}://ada:p%40ss@{middle.at}") as device,
        within(SECONDS),
    ):
        target = f"hub.test:{port_of(hub.transport.address)}"
        assert await carries(await device.connect(scheme + target), hub)
        proof = b64encode(b"ada:p@ss").decode()
        assert middle.heads == [
            f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nProxy-Authorization: Basic {proof}\r\n\r\n"
        ]


async def test_a_node_replicates_through_the_proxy_of_the_environment(monkeypatch):
    async with proxy() as middle, Node.open("memory://", replica_id="hub", secret=SECRET, listen="127.0.0.1:0") as hub:
        monkeypatch.setenv("HTTPS_PROXY", f"http://{middle.at}")
        peers = [f"ws://hub.test:{port_of(hub.address)}/sync"]
        async with Node.open("memory://", replica_id="till", secret=SECRET, peers=peers) as till:
            await till.replicator.update("sales", GCounter, GCounter.increment, replicas=2, timeout=SECONDS)
            assert (await hub.replicator.get("sales", GCounter)).value == 1


@pytest.mark.parametrize("variable", ["http://{}", "socks5://{}", "not a URL"])
async def test_a_peer_that_answers_directly_is_reached_whatever_the_variable_says(variable, monkeypatch):
    monkeypatch.setattr(dialling_module, "HEAD_START_SECONDS", SECONDS)
    async with proxy(answer=b"HTTP/1.1 403 Forbidden\r\n\r\n") as middle, listening(secret=SECRET) as peer:
        monkeypatch.setenv("HTTPS_PROXY", variable.format(middle.at))
        async with dialling(secret=SECRET) as node, within(SECONDS):
            assert await carries(await node.connect(f"inside.test:{port_of(peer.transport.address)}"), peer)
        assert middle.heads == []


async def test_the_settings_of_the_system_are_not_read_if_the_peer_answers_directly(monkeypatch):
    reads = []
    monkeypatch.setattr(dialling_module, "HEAD_START_SECONDS", SECONDS)
    monkeypatch.setattr("replication.transports.proxies._system_proxies", lambda: reads.append(1) or {})
    async with listening(secret=SECRET) as peer, dialling(secret=SECRET) as node, within(SECONDS):
        assert await carries(await node.connect(f"inside.test:{port_of(peer.transport.address)}"), peer)
    assert reads == []


async def test_a_direct_way_that_is_slow_still_wins_over_a_proxy_that_never_answers(monkeypatch):
    monkeypatch.setattr(dialling_module, "HEAD_START_SECONDS", 0)
    async with proxy(answer=b"") as middle, listening(secret=SECRET) as peer:
        real = dialling_module._InTurn.resolve

        async def late(*arguments, **named):
            await middle.asked.wait()
            return await real(*arguments, **named)

        monkeypatch.setattr(dialling_module._InTurn, "resolve", late)
        monkeypatch.setenv("HTTPS_PROXY", middle.at)
        async with dialling(secret=SECRET) as node, within(SECONDS):
            assert await carries(await node.connect(f"inside.test:{port_of(peer.transport.address)}"), peer)


async def test_the_proxy_is_used_if_a_firewall_swallows_the_direct_way(monkeypatch):
    monkeypatch.setattr(dialling_module, "HEAD_START_SECONDS", 0.01)
    async with listening(secret=SECRET) as hub, proxy(leads_to=port_of(hub.transport.address)) as middle:
        monkeypatch.setenv("HTTPS_PROXY", middle.at)
        with socket.create_server(("127.0.0.1", 0)) as mute:
            async with dialling(secret=SECRET) as device, within(SECONDS):
                assert await carries(await device.connect(f"inside.test:{mute.getsockname()[1]}"), hub)


async def test_a_proxy_from_an_argument_is_never_bypassed_and_a_silent_one_is_named():
    async with (
        proxy(answer=b"") as middle,
        listening(secret=SECRET) as peer,
        dialling(secret=SECRET, proxy=middle.at, patience=impatient(greeting=0.2)) as device,
    ):
        with pytest.raises(ConnectionLostError, match=f"no replica answered .*through the proxy http://{middle.at}"):
            await device.connect(f"inside.test:{port_of(peer.transport.address)}")
        assert peer.connections == []


@pytest.mark.parametrize("how", ["loopback", "discovered", "announced by a member"])
async def test_loopback_and_found_peers_are_dialled_directly(how):
    async with proxy(answer=b"HTTP/1.1 403 Forbidden\r\n\r\n") as middle, listening(secret=SECRET) as peer:
        met, inside = asyncio.Event(), f"inside.test:{port_of(peer.transport.address)}"

        async def serve(connection):
            met.set()
            await asyncio.Event().wait()

        configured = [peer.transport.address] if how == "loopback" else []
        links = Links(transport("paris", secret=SECRET, proxy=middle.at), "paris", serve, addresses=configured)
        if how == "discovered":
            links.add(inside)
        elif how != "loopback":
            links.seek([(inside, "berlin")])
        running = asyncio.create_task(links.run())
        try:
            await asyncio.wait_for(met.wait(), SECONDS)
        finally:
            running.cancel()
            await asyncio.wait([running])
        assert middle.heads == []


@pytest.mark.parametrize(
    ("user", "answer", "said", "warns"),
    [
        ("", b"HTTP/1.1 407 Who\r\nProxy-Authenticate: Basic\r\n\r\n", "asks for credentials", True),
        ("ada:hunter2@", b"HTTP/1.1 407 Who\r\n\r\n<html>", "refuses the user and the password", True),
        ("ada:hunter2@", b"HTTP/1.1 407 Who\r\nProxy-Authenticate: NTLM\r\n\r\n", "asks for NTLM", True),
        ("ada:hunter2@", b"HTTP/1.1 403 No\n\n", "403 No; many proxies allow only port 443", False),
        ("ada:hunter2@", b"HTTP/1.1 503 \x1b[2J\r\n\r\n", "503 \\x1b[2J", False),
        ("ada:hunter2@", b"HTTP/1.1 302 Found\r\nLocation: http://inside.test/\r\n\r\n", "302 Found", False),
        ("ada:hunter2@", b"SSH-2.0\r\n\r\n", "gives no HTTP answer", False),
        ("ada:hunter2@", b"HTTP/1.1 200 OK\r\n" + b"x" * 100_000, "gives no HTTP answer", False),
    ],
    ids=["no password", "wrong password", "NTLM", "port", "control characters", "redirect", "no HTTP", "endless"],
)
@pytest.mark.parametrize("is_argument", [True, False])
async def test_a_refusal_of_the_proxy_is_explained_without_the_password(
    user, answer, said, warns, is_argument, monkeypatch, caplog
):
    async with proxy(answer=answer) as middle:
        url = f"http://{user}{middle.at}"
        monkeypatch.setenv("HTTPS_PROXY", url)
        async with dialling(secret=SECRET, proxy=url if is_argument else None) as device, within(SECONDS):
            with pytest.raises(ConnectionLostError) as failure:
                await device.connect("wss://hub.test:7401")
    assert str(failure.value).count(said) == 1
    assert "hunter2" not in f"{failure.value}{caplog.text}"
    assert [said in each.getMessage() for each in caplog.records if each.levelno >= logging.WARNING] == [True] * warns


async def test_a_variable_that_names_no_http_proxy_is_mentioned_when_the_direct_way_fails(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "socks5://127.0.0.1:1")
    async with dialling(secret=SECRET) as device:
        with pytest.raises(ConnectionLostError, match=r"no proxy was tried, because HTTPS_PROXY must be .*no SOCKS"):
            await device.connect("wss://hub.test")


@pytest.mark.parametrize("fault", ["another authority", "another name"])
async def test_the_certificate_of_the_peer_is_checked_inside_the_tunnel(fault, authority):
    shown = serving(trustme.CA(), "hub.test") if fault == "another authority" else serving(authority, "other.test")
    async with (
        proxy() as middle,
        listening(secret=SECRET, tls_server=shown) as hub,
        dialling(secret=SECRET, tls_client=trusting(authority), proxy=middle.at) as device,
        within(SECONDS),
    ):
        with pytest.raises(ConnectionLostError, match=r"certificate that is not trusted.*inspects TLS"):
            await device.connect(f"wss://hub.test:{port_of(hub.transport.address)}")
        assert hub.connections == []


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["ws", "wss"])
async def test_a_real_proxy_carries_the_connection_only_with_its_password(scheme, authority, monkeypatch):
    # The proxy has to resolve the peer, so this test alone sends a loopback address through it.
    monkeypatch.setattr("replication.transports.proxies.is_loopback", lambda host: False)
    server, client = (serving(authority, "127.0.0.1"), trusting(authority)) if scheme == "wss" else (None, None)
    with tinyproxy("BasicAuth ada hunter2") as port:
        async with (
            listening(secret=SECRET, tls_server=server) as hub,
            dialling(secret=SECRET, tls_client=client, proxy=f"http://ada:hunter2@127.0.0.1:{port}") as device,
            dialling("rome", secret=SECRET, tls_client=client, proxy=f"http://ada:no@127.0.0.1:{port}") as stranger,
            within(SECONDS),
        ):
            address = f"{scheme}://{hub.transport.address}"
            assert await carries(await device.connect(address), hub)
            with pytest.raises(ConnectionLostError, match="refuses the user and the password"):
                await stranger.connect(address)
