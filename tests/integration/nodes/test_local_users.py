"""Without a secret or TLS, a replica talks only to processes of its own user, or of root, on its own machine."""

import os
import socket
import sys
from contextlib import closing
from types import SimpleNamespace

import aiohttp
import pytest

from replication import Node
from replication.errors import ConnectionLostError, PeerRefusedError
from replication.transports import local_users
from replication.transports.handshake import Handshake, identity
from tests.integration.nodes.websocket_ends import dialling, listening

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux says who owns a socket")

ANA, BEN, ROOT = 1000, 1001, 0


@pytest.fixture
def own(monkeypatch):
    """Return a function that runs this test as Ana, and gives other owners to a listener's sockets and to the rest."""
    real_rows = local_users._rows

    def own(address, *, listener, dialler):
        port = f":{int(address.rpartition(':')[2]):04X}"

        def rows():
            for row in real_rows():
                yield [*row[:7], str(listener if row[1].endswith(port) else dialler), *row[8:]]

        monkeypatch.setattr(local_users, "_rows", rows)
        monkeypatch.setattr(local_users, "os", SimpleNamespace(geteuid=lambda: ANA))

    return own


@on_linux
@pytest.mark.parametrize("listen", ["127.0.0.1:0", "[::1]:0"])
@pytest.mark.parametrize("stranger", ["listener", "dialler"])
async def test_each_end_refuses_another_user(own, listen, stranger):
    async with listening(listen=listen) as berlin, dialling() as paris:
        own(berlin.transport.address, **{"listener": ANA, "dialler": ANA, stranger: BEN})
        with pytest.raises(
            PeerRefusedError, match=r"different users, 1000 and 1001; give both nodes the same"
        ) as refused:
            await paris.connect(berlin.transport.address)
        assert ("says the other side" in str(refused.value)) == (stranger == "dialler")
        assert not berlin.connections


@on_linux
@pytest.mark.parametrize(("other", "secret"), [(ANA, None), (ROOT, None), (BEN, "shared")])
async def test_the_same_user_root_and_the_holder_of_a_secret_are_admitted(own, other, secret):
    async with listening(secret=secret) as berlin, dialling(secret=secret) as paris:
        own(berlin.transport.address, listener=other, dialler=other)
        await (await paris.connect(berlin.transport.address)).send(b"hello")
        assert await berlin.arrived.get() == b"hello"


@pytest.mark.parametrize("table", ["missing", "empty"])
async def test_a_system_that_lists_no_sockets_admits_every_user(tmp_path, monkeypatch, table):
    (tmp_path / "empty").write_text("  sl  local_address rem_address   st\n")
    monkeypatch.setattr(local_users, "_TABLES", (str(tmp_path / table),))
    async with listening() as berlin, dialling() as paris:
        assert (await paris.connect(berlin.transport.address)).replica_id == "berlin"


@on_linux
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_the_system_names_the_owner_of_an_open_socket_and_a_closed_one_counts_for_nobody(host):
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection((host, server.getsockname()[1])) as theirs,
        closing(server.accept()[0]) as ours,
    ):
        ends = ours.getsockname(), ours.getpeername()
        local_users.check_same_user(*ends)
        local_users.check_same_user(theirs.getsockname(), theirs.getpeername())
        if os.geteuid() == ROOT:
            os.fchown(theirs.fileno(), BEN, -1)
            with pytest.raises(PeerRefusedError, match="0 and 1001"):
                local_users.check_same_user(*ends)
        theirs.close()
        with pytest.raises(ConnectionLostError):
            local_users.check_same_user(*ends)


@pytest.mark.parametrize("announce", ["wss://sync.example.org/sync", "192.0.2.7:7401"])
def test_a_public_announcement_needs_a_secret(announce):
    options = {"replica_id": "office", "listen": "127.0.0.1:0", "announce": announce}
    with pytest.raises(ValueError, match=r"announce must be a loopback address.*without a secret"):
        Node.open("memory://", **options)
    Node.open("memory://", secret="shared", **options)


@pytest.mark.parametrize(
    ("header", "client", "is_remote"),
    [
        ("X-Forwarded-For", "203.0.113.7", True),
        ("X-Forwarded-For", "127.0.0.1, 203.0.113.7", True),
        ("X-Real-IP", "2001:db8::7", True),
        ("Forwarded", 'for="[2001:db8::7]:4711";proto=https', True),
        ("Forwarded", "for=unknown", True),
        ("X-Forwarded-For", "::ffff:127.0.0.1, ::1, 127.0.0.1:4711", False),
        ("Forwarded", 'for="[::1]:4711"', False),
    ],
)
@pytest.mark.parametrize("secret", [None, "shared"])
async def test_a_remote_client_of_a_proxy_needs_a_secret(header, client, is_remote, secret):
    async with (
        listening(secret=secret) as berlin,
        aiohttp.ClientSession() as session,
        session.ws_connect(f"ws://{berlin.transport.address}/sync", headers={header: client}) as dialled,
    ):
        await dialled.send_bytes(Handshake(identity("paris", "shop", secret), "dialler").begin())
        answer = await dialled.receive_bytes()
    is_refused = is_remote and secret is None
    assert (b"through a proxy" in answer, b"berlin" in answer) == (is_refused, not is_refused)
