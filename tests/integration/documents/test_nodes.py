"""Documents in the keys of nodes, through `/documents/{name}`."""

import gzip
import socket
import sys
from contextlib import asynccontextmanager

import aiohttp
import pytest
from pycrdt import Text

from calliope.web.documents import DocumentDeletedError, document, restoring
from replication import Node
from replication.http_api.keys import document_routes, editors
from replication.http_api.keys.documents import KeyShelf, NodeDocuments
from replication.http_api.server import Access, Rights, Token, Tokens, serving
from replication.transports.memory import MemoryNetwork
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.integration.documents.editors import append, remote_editor, text_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

WRITER, READER = b"writer-0123456789abcdef", b"reader-0123456789abcdef"


@asynccontextmanager
async def two_sites():
    async with (
        MemoryNetwork() as network,
        Node.open("memory://", replica_id="a", transport=network.transport("a", address="a")) as a,
        Node.open("memory://", replica_id="b", transport=network.transport("b", address="b"), peers=["a"]) as b,
        serving(a, "127.0.0.1:0", Tokens(admit_all=True)) as at_a,
        serving(b, "127.0.0.1:0", Tokens(admit_all=True)) as at_b,
        remote_editor(f"{at_a}/documents/team/plan") as ada,
        remote_editor(f"{at_b}/documents/team%2Fplan") as bob,
    ):
        yield network, a, b, ada, bob


async def test_separated_sites_keep_editing_and_compacting_and_then_agree(monkeypatch):
    monkeypatch.setattr(document, "CHANGES_MAX", 4)
    async with two_sites() as (network, a, b, ada, bob):
        await ada.show(1, 1, {"name": "Ada"})
        await ada.type("x" * 1_000_000)
        await bob.receive_until(lambda: bob.text and bob.present == {1: {"name": "Ada"}})
        version = await NodeDocuments(a).save_version("team/plan", "large")
        network.cut("a", "b")
        for count in range(1, 7):
            await append(NodeDocuments(a), "a", "team/plan")
            await bob.type("b")

            async def is_stored(count=count):
                return (await text_of(NodeDocuments(b), "team/plan")).count("b") == count

            await until(is_stored)
        network.heal()
        for each in (ada, bob):
            await each.receive_until(lambda each=each: len(each.text) == 1_000_012)
        assert ada.text == bob.text
        assert await a.replicator.keys().run_collect() == []
        await NodeDocuments(b).restore("team/plan", version)
        await ada.receive_until(lambda: len(ada.text) == 1_000_000)


@pytest.mark.parametrize(("other", "length"), [(0, 3), (1, 9)], ids=["one version", "two versions"])
async def test_separated_sites_restore_once_or_warn(caplog, other, length):
    async with two_sites() as (network, a, b, _, _):
        here, there, versions = NodeDocuments(a), NodeDocuments(b), []
        for word in ("one", "two"):
            await append(here, word)
            versions.append(await here.save_version("plan", word))
        async with here.edit("plan") as doc:
            doc.get("text", type=Text).clear()

        async def has_entries(count):
            return len(await KeyShelf(b).read("calliope:document:plan")) == count

        await until(lambda: has_entries(3))
        network.cut("a", "b")
        await here.restore("plan", versions[0])
        await there.restore("plan", versions[other])
        network.heal()
        await until(lambda: has_entries(5))
        assert (len(await text_of(there)), "restore it again" in caplog.text) == (length, bool(other))


async def test_the_warning_of_two_restores_outlasts_compactions_and_ends_with_its_remedy(caplog, monkeypatch):
    monkeypatch.setattr(document, "CHANGES_MAX", 2)
    async with two_sites() as (network, a, b, _, _):
        here, there, versions = NodeDocuments(a), NodeDocuments(b), []
        for word in ("one", "two", "three"):
            await append(here, word)
            versions.append(await here.save_version("plan", word))
        await here.restore("plan", versions[0])
        await until(lambda: has_length(there, 3, versions=4))
        network.cut("a", "b")
        await here.restore("plan", versions[1])
        await there.restore("plan", versions[2])
        assert "restore it again" not in caplog.text
        network.heal()
        await until(lambda: has_length(there, 14))
        assert "restore it again" in caplog.text
        await there.restore("plan", await there.save_version("plan", "fine as it is"))
        assert len(restoring.last_restores(await KeyShelf(b).read("calliope:document:plan"))) == 1


async def has_length(documents, length, versions=0):
    return len(await documents.versions("plan")) >= versions and len(await text_of(documents)) == length


async def test_separated_sites_that_overfill_a_document_keep_all_and_warn(caplog, monkeypatch):
    monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 1_000)
    document._warn_of_size.cache_clear()
    async with two_sites() as (network, a, b, _, _):
        network.cut("a", "b")
        for node in (a, b):
            await append(there := NodeDocuments(node), "x" * 700)
        network.heal()
        await until(lambda: has_length(there, 1_400))
        assert "delete content" in caplog.text
        async with there.edit("plan") as doc:
            del doc.get("text", type=Text)[:700]
        await append(there, "room again")


async def test_a_deletion_wins_against_changes_at_a_separated_site():
    async with two_sites() as (network, a, b, ada, bob):
        network.cut("a", "b")
        await append(NodeDocuments(b), "late", "team/plan")
        await NodeDocuments(a).delete("team/plan")
        network.heal()
        assert (await ada.closed(), await bob.closed()) == (4410, 4410)
        with pytest.raises(DocumentDeletedError):
            await NodeDocuments(b).read("team/plan")
        assert await NodeDocuments(b).names() == []


async def test_a_deletion_removes_the_presence_at_all_sites():
    async with two_sites() as (_, a, b, ada, bob):
        await ada.show(1, 1, {"name": "Ada"})
        await bob.receive_until(lambda: bob.present == {1: {"name": "Ada"}})

        async def presence():
            return [await KeyShelf(node).read("calliope:document-presence:team/plan") for node in (a, b)]

        async def is_gone():
            return not any(await presence())

        assert all(await presence())
        await NodeDocuments(b).delete("team/plan")
        assert (await ada.closed(), await bob.closed()) == (4410, 4410)
        await until(is_gone)


async def test_a_ticket_opens_one_document_with_the_rights_of_its_token_until_that_is_withdrawn():
    writer, reader = Token(WRITER, Rights("write", "team/")), Token(READER, Rights("read"))
    access = Access(writer, reader)
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", access) as url,
        aiohttp.ClientSession() as session,
    ):

        async def ticket(token, query):
            headers = {"Authorization": f"Bearer {token.decode()}"}
            async with session.post(f"{url}/ticket?{query}", headers=headers) as answer:
                return (await answer.json()).get("ticket", answer.status)

        async def status(path, **options):
            with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
                await session.ws_connect(url + path, **options)
            return refusal.value.status

        writing, reading = await ticket(WRITER, "document=team/a"), await ticket(READER, "document=team/a")
        assert await ticket(WRITER, "document=other") == 403
        assert await status("/documents/team/a") == 401
        assert await status(f"/documents/team/b?ticket={writing}") == 401
        assert await status(f"/feed?ticket={writing}") == 401
        assert await status(f"/documents/team/a?ticket={await ticket(WRITER, '')}") == 401
        assert await status(f"/documents/team/a?ticket={writing}", origin="https://evil.test") == 403
        async with (
            remote_editor(f"{url}/documents/team/a?ticket={writing}") as ada,
            remote_editor(f"{url}/documents/team/a?ticket={reading}") as bob,
        ):
            await bob.type("b")
            await ada.type("a")
            await bob.receive_until(lambda: bob.denials and "a" in bob.text)
            assert await text_of(NodeDocuments(node), "team/a") == "a"
            access.replace(reader)
            assert await ada.closed() == 1012
            await bob.send(b"\x09")
            assert await bob.closed() == 4400


@pytest.mark.parametrize(
    ("later", "code"), [(None, 1012), (Rights("write", "other/"), 1012), (Rights("read"), 1012), ("a fault", 1011)]
)
async def test_an_editor_whose_right_ends_is_told_to_connect_again(monkeypatch, later, code):
    monkeypatch.setattr(editors, "RECHECK_SECONDS", 0.01)
    rights = [Rights("write")]
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", Access(decide=lambda _: rights[-1])) as url,
        remote_editor(f"{url}/documents/plan") as ada,
    ):
        rights.append(later)
        assert await ada.closed() == code


async def test_a_node_without_the_extra_runs_and_names_it_when_an_editor_connects(monkeypatch, caplog):
    monkeypatch.delattr(editors.__name__)
    for name in [each for each in sys.modules if each.startswith(("calliope.web.documents", editors.__name__))]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "pycrdt", None)
    # Earlier tests have used the name, so it becomes a lazy import again.
    exec("lazy from replication.http_api.keys import editors", unused := {})
    monkeypatch.setitem(vars(document_routes), "editors", unused["editors"])
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        aiohttp.ClientSession() as session,
    ):
        with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
            await session.ws_connect(f"{url}/documents/plan")
    assert refusal.value.status == 501
    assert "pip install 'calliope-streams[documents]'" in caplog.text


async def test_a_client_at_the_bare_prefix_is_logged_as_hocuspocus(caplog):
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        aiohttp.ClientSession() as session,
    ):
        for _ in range(2):
            with pytest.raises(aiohttp.WSServerHandshakeError):
                await session.ws_connect(f"{url}/documents")
    assert caplog.text.count("@hocuspocus/provider") == 1


async def test_the_last_changes_of_an_editor_that_leaves_are_stored():
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
    ):
        async with remote_editor(f"{url}/documents/plan") as ada:
            for _ in range(200):
                await ada.type("a")

        async def is_stored():
            return await text_of(NodeDocuments(node)) == "a" * 200

        await until(is_stored)


@for_each_sample("node-documents-1.db.gz")
async def test_the_stored_sample_opens(sample, tmp_path):
    (tmp_path / "j.db").write_bytes(gzip.decompress(sample.read_bytes()))
    async with Node.open(tmp_path / "j.db", replica_id="a") as node:
        documents = NodeDocuments(node)
        await append(documents, "!")
        assert (await documents.names(), await text_of(documents)) == (["plan"], "abcde!")
        assert await text_of(documents, "plan", (await documents.versions("plan"))[-1]) == "ab"


async def test_an_editor_that_leaves_during_its_handshake_is_no_error(caplog):
    async with (
        Node.open("memory://", replica_id="a") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
    ):
        host, port = url.removeprefix("http://").split(":")
        with socket.create_connection((host, int(port)), timeout=10) as client:  # the node sees all of this at once
            client.sendall(
                f"GET /documents/plan HTTP/1.1\r\nHost: {host}:{port}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n".encode()
            )
        async with remote_editor(f"{url}/documents/plan") as ada:
            await append(NodeDocuments(node), "a")
            await ada.receive_until(lambda: ada.text == "a")
    assert "Traceback" not in caplog.text
