"""Nodes on real sockets find their peers by URLs, by names with several addresses, and at announced addresses."""

import asyncio
import socket
import ssl

import pytest
import trustme

from crdts import GCounter
from replication import Node
from replication.errors import PeerRefusedError
from tests.helpers.waiting import until
from tests.integration.nodes.websocket_ends import SECONDS, dialling, listening

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def count(node: Node, replicas: int) -> None:
    await node.replicator.update("visits", GCounter, GCounter.increment, replicas=replicas, timeout=SECONDS)


async def test_members_learn_the_announced_url_of_a_peer():
    url = "ws://127.0.0.1:1/sync"
    async with (
        Node.open("memory://", replica_id="hub", listen="127.0.0.1:0", announce=url) as hub,
        Node.open("memory://", replica_id="tablet", peers=[f"ws://{hub.address}/sync"]) as tablet,
    ):
        await count(tablet, 2)
        assert [member.address for member in await tablet.members()] == ["", url]


@pytest.mark.parametrize(
    ("listen", "announce", "said"),
    [(None, "a:1", "listen must be"), ("127.0.0.1:0", "0.0.0.0:1", "can dial"), ("127.0.0.1:0", "a", "host:port")],
)
def test_an_announcement_that_cannot_be_dialled_is_refused(listen, announce, said):
    with pytest.raises(ValueError, match=said):
        Node.open("memory://", replica_id="hub", listen=listen, announce=announce)


async def test_the_path_of_a_url_is_requested():
    lines = asyncio.Queue()

    async def note(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        lines.put_nowait(await reader.readline())
        writer.close()

    async with await asyncio.start_server(note, "127.0.0.1", 0) as proxy, asyncio.timeout(SECONDS):
        url = f"ws://127.0.0.1:{proxy.sockets[0].getsockname()[1]}/shop/sync"
        async with Node.open("memory://", replica_id="tablet", peers=[url]):
            assert await lines.get() == b"GET /shop/sync HTTP/1.1\r\n"


async def test_wss_checks_the_certificate_and_a_replica_with_tls_never_dials_without():
    authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    async with listening(tls_server=server) as hub, dialling(tls_client=client) as trusting, dialling() as plain:
        url = f"wss://{hub.transport.address}/sync"
        assert (await trusting.connect(url)).replica_id == "berlin"
        with pytest.raises(PeerRefusedError, match="TLS"):
            await plain.connect(url)
        with pytest.raises(ValueError, match="must begin with wss://"):
            await trusting.connect(url.replace("wss:", "ws:"))


async def test_a_node_reaches_every_address_of_a_name(monkeypatch):
    options = {"secret": "a secret of the pods"}
    async with (
        Node.open("memory://", replica_id="a", listen="127.0.0.1:0", **options) as a,
        Node.open("memory://", replica_id="b", listen="127.0.0.1:0", **options) as b,
        Node.open("memory://", replica_id="c", listen="127.0.0.1:0", **options) as c,
    ):
        places = [("127.0.0.1", int(node.address.rpartition(":")[2])) for node in (a, b, c)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", place) for place in places]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        a.add_peer("pods.test:7401")
        await count(a, 3)
        assert a.peers == {"b", "c"}


async def test_a_device_that_dials_two_nodes_with_one_id_reports_them():
    async with (
        Node.open("memory://", replica_id="hub", listen="127.0.0.1:0") as one,
        Node.open("memory://", replica_id="hub", listen="127.0.0.1:0") as two,
        Node.open("memory://", replica_id="tablet", peers=[one.address, two.address]) as tablet,
        asyncio.timeout(30),
    ):
        await until(lambda: tablet.duplicate_ids == ["hub"])
