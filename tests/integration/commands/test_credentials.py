"""Secrets, tokens and certificates are replaced while nodes run."""

from pathlib import Path

import pytest
from aiohttp import ClientSession

from crdts import GCounter
from replication import Node, PeerRefusedError
from replication.commands.credentials import CredentialFiles
from replication.http_api.server import Tokens, serving
from replication.transports.websocket import WebSocketTransport
from tests.helpers.waiting import until
from tests.integration.commands.machines import write_certificate

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

OLD, NEW = b"the old one, long enough", b"the new one, long enough"


async def replicates(node: Node) -> None:
    await node.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=60)


async def admits(node: Node, secret: bytes | list[bytes]) -> bool:
    transport = WebSocketTransport("visitor", cluster="calliope", secret=secret)
    try:
        await transport.connect(node.address)
    except PeerRefusedError:
        return False
    finally:
        await transport.aclose()
    return True


async def test_one_common_secret_is_enough_and_a_withdrawn_one_ends_its_connections() -> None:
    async with (
        Node.open("memory://", replica_id="a", listen="127.0.0.1:0", secret=OLD) as a,
        Node.open("memory://", replica_id="b", peers=[a.address], secret=OLD) as b,
    ):
        for node, secret in ((a, [OLD, NEW]), (b, [OLD, NEW]), (a, [NEW]), (b, [NEW])):
            await node.replace_credentials(secret=secret)
            await replicates(b)
        assert [await admits(a, secret) for secret in (OLD, NEW, [OLD, NEW], [NEW, OLD], [OLD, b"x"])] == [
            *(False, True, True, True, False)
        ]
        await a.replace_credentials(secret=OLD)
        await until(lambda: b.refusals)
        assert not a.peers


@pytest.mark.parametrize("secret", ["", [], [NEW, b""], [NEW, NEW, NEW], [NEW, 5], 5])
async def test_an_invalid_secret_changes_nothing(secret) -> None:
    async with Node.open("memory://", replica_id="a", listen="127.0.0.1:0", secret=OLD) as a:
        with pytest.raises((TypeError, ValueError), match="secret must"):
            await a.replace_credentials(secret=secret)
        assert (await admits(a, OLD), await admits(a, NEW)) == (True, False)


async def test_a_node_without_a_secret_cannot_get_one() -> None:
    async with Node.open("memory://", replica_id="a") as a:
        with pytest.raises(ValueError, match="secret cannot be replaced, because this node was opened without one"):
            await a.replace_credentials(secret=NEW)


async def test_files_are_read_again_and_one_bad_file_changes_nothing(tmp_path: Path, caplog) -> None:
    for name in ("secret", "token"):
        (tmp_path / name).write_bytes(OLD)
    files = CredentialFiles(str(tmp_path / "secret"), str(tmp_path / "token"), None, None, None)
    used = files.read()
    tokens = Tokens(*used.tokens)
    async with (
        Node.open("memory://", replica_id="a", listen="127.0.0.1:0", secret=used.secrets) as node,
        serving(node, "127.0.0.1:0", tokens) as url,
        ClientSession() as session,
    ):

        async def valid() -> list[tuple[bool, bool]]:
            await files.reload(node, tokens, used)
            found = []
            for each in (OLD, NEW):
                async with session.get(f"{url}/keys", headers={"Authorization": f"Bearer {each.decode()}"}) as answer:
                    found.append((await admits(node, each), answer.ok))
            return found

        (tmp_path / "secret.next").write_bytes(NEW)
        for bad in (b"", b"short"):
            (tmp_path / "token.next").write_bytes(bad)
            caplog.clear()
            assert await valid() == [(True, True), (False, False)]
            assert "token.next" in caplog.text.partition("the credentials were not replaced")[2]
        (tmp_path / "token.next").write_bytes(NEW)
        assert await valid() == [(True, True), (True, True)]
        for name in ("secret", "token"):
            (tmp_path / f"{name}.next").replace(tmp_path / name)
        assert await valid() == [(False, False), (True, True)]
        (tmp_path / "secret").unlink()
        assert await valid() == [(False, False), (True, True)]


async def test_the_authority_and_the_certificates_are_replaced_in_three_steps(tmp_path: Path) -> None:
    pem = {}
    for age in ("old", "new"):
        write_certificate(tmp_path)
        pem[age] = {name: (tmp_path / f"{name}.pem").read_bytes() for name in ("certificate", "key", "ca")}
    files = CredentialFiles(None, None, *(str(tmp_path / f"{name}.pem") for name in pem["old"]))

    def install(shown: str, *trusted: str) -> None:
        for name, content in (pem[shown] | {"ca": b"".join(pem[age]["ca"] for age in trusted)}).items():
            (tmp_path / f"{name}.pem").write_bytes(content)

    install("old", "old")
    first = files.read()
    tls = {"tls_server": first.tls.server, "tls_client": first.tls.client}
    async with (
        Node.open("memory://", replica_id="a", listen="127.0.0.1:0", **tls) as a,
        Node.open("memory://", replica_id="b", peers=[a.address], **tls) as b,
    ):
        await replicates(b)
        for step in (("old", "old", "new"), ("new", "old", "new"), ("new", "new")):
            install(*step)
            for node in (a, b):
                await files.reload(node, Tokens(), first)
            await replicates(b)
        assert a.refusals == b.refusals == 0
        stale = WebSocketTransport("stale", cluster="calliope", tls_client=first.tls.client)
        with pytest.raises(PeerRefusedError, match="TLS"):
            await stale.connect(a.address)
        await stale.aclose()
