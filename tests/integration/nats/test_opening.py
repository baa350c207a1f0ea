"""Opening a journal on NATS: URLs, logins, rights, servers and streams that are accepted or rejected."""

import asyncio
import runpy
from contextlib import nullcontext
from pathlib import Path

import pytest
import trustme

from calliope import (
    Journal,
    JournalFormatError,
    StorageError,
    UntypedEvent,
)
from calliope.stores.nats import NatsStore
from calliope.stores.nats.client import server_client
from calliope.testing.requests import append_of
from tests.helpers.nats import OwnServer, own_server, url_of_journal
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked, name_in

pytestmark = pytest.mark.anyio


async def test_an_invalid_url_or_server_is_rejected_by_name(running: OwnServer, url: str, closed_address: str) -> None:
    with pytest.raises(StorageError, match=f"cannot connect to nats://{closed_address}/x; nothing was written"):
        await NatsStore.open(f"nats://{closed_address}/x")
    with pytest.raises(StorageError, match="replicas > 1 not supported in non-clustered mode"):
        await NatsStore.open(f"{url}&replicas=3")
    for given, expected in (
        ("nats://h/x?replicas=0", "replicas must be from 1 to 5, not '0'"),
        ("nats://h/x?timeout=never", "timeout must be in seconds, .* not 'never'"),
        ("nats://h", "journal's name in 'nats://h' must have 1 to 64 letters"),
        ("nats://h/a.b", "must have 1 to 64 letters"),
        ("nats://h,,i/x", "must name its servers"),
        ("nats://h:99999/x", "must name its servers"),
        ("nats://h/x?colour=red", "'colour' is not a parameter"),
        ("nats://anna:secret@h/x?tls=maybe", "tls must be"),
    ):
        with pytest.raises(ValueError, match=expected) as refused:
            Journal.open(given)
        assert "secret" not in str(refused.value)


async def test_a_rejected_login_is_an_error_that_does_not_show_the_password() -> None:
    with own_server(users={"anna": "right"}) as server:
        async with Journal.open(url_of_journal(server.url, "orders")) as journal:
            await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 1))
        for who in ("anna:wrong-secret@", "wrong-secret@", ""):
            with pytest.raises(StorageError, match="Authorization Violation") as refused:
                await NatsStore.open(f"nats://{who}{server.address}/orders")
            assert "secret" not in str(refused.value)
    with own_server(more="authorization {token: open-sesame}") as server:
        async with Journal.open(f"nats://open-sesame@{server.address}/orders") as journal:
            await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 1))


async def test_a_connection_may_be_encrypted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority, other = trustme.CA(), trustme.CA()
    issued = authority.issue_cert("127.0.0.1")
    issued.private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "server"))
    authority.cert_pem.write_to_path(str(tmp_path / "authority"))
    other.cert_pem.write_to_path(str(tmp_path / "other"))
    tls = f'tls {{cert_file: "{tmp_path / "server"}", key_file: "{tmp_path / "server"}"}}'
    with own_server(more=tls) as server:
        url = url_of_journal(server.url, "orders", tls="yes")
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority"))
        async with Journal.open(url) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Happened", 1))
            assert [event.data for event in await stream.query().run_collect()] == [1]
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "other"))
        with pytest.raises(StorageError, match="certificate verify failed"):
            await NatsStore.open(url)


@pytest.mark.parametrize(("version", "is_refused"), [("2.16.0", True), ("2.17.0", False), ("0.0.0", False)])
def test_a_nats_py_that_can_send_clear_text_is_refused(monkeypatch, version, is_refused) -> None:
    monkeypatch.setattr("nats.aio.client.__version__", version)
    with pytest.raises(ImportError, match=r"needs nats-py 2\.17") if is_refused else nullcontext():
        runpy.run_path(server_client.__file__)


async def test_with_tls_a_server_without_it_gets_no_byte() -> None:
    received = asyncio.Queue[bytes]()

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'INFO {"version": "2.12.1", "auth_required": true, "max_payload": 1048576}\r\n')
        received.put_nowait(await reader.readline())
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server, asyncio.timeout(PATIENCE_SECONDS):
        with pytest.raises(StorageError, match=r"TLS|secure connection"):
            await NatsStore.open(f"nats://ada:secret@127.0.0.1:{server.sockets[0].getsockname()[1]}/orders?tls=yes")
        assert await received.get() == b""


async def test_a_server_that_cannot_hold_a_journal_is_refused() -> None:
    with (
        own_server(jetstream=None) as server,
        pytest.raises(JournalFormatError, match="has no JetStream, so it cannot store a journal"),
    ):
        await NatsStore.open(url_of_journal(server.url, "orders"))
    with (
        own_server(more="max_payload: 64KB") as server,
        pytest.raises(JournalFormatError, match=r"accepts only messages of 65536 bytes .*; Calliope needs 1048576"),
    ):
        await NatsStore.open(url_of_journal(server.url, "orders"))


async def test_a_server_that_is_too_old_is_refused() -> None:
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'INFO {"server_id":"X","version":"2.11.9","proto":1,"headers":true,"max_payload":1048576}\r\n')
        while line := await reader.readline():
            if line == b"PING\r\n":
                writer.write(b"PONG\r\n")
        writer.close()

    old = await asyncio.start_server(greet, "127.0.0.1", 0)
    address = f"127.0.0.1:{old.sockets[0].getsockname()[1]}"
    with pytest.raises(JournalFormatError, match=r"is a NATS server 2\.11; Calliope needs 2\.12 or newer"):
        await NatsStore.open(f"nats://{address}/orders")
    old.close()
    await old.wait_closed()


async def test_a_server_that_is_too_old_for_nodes_is_refused_for_them_alone(url: str) -> None:
    store = await NatsStore.open(url)
    store._connection._servers._version = (2, 12, 0)
    with pytest.raises(JournalFormatError, match=r"is a NATS server 2\.12\.0; the journal of a node needs 2\.12\.1"):
        async with store.held():
            pass
    assert len(await store.append(append_of("a"))) == 1
    await store.aclose()


async def test_a_server_that_accepts_and_never_greets_is_an_error_within_the_stated_time() -> None:
    async def be_silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    server = await asyncio.start_server(be_silent, "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with asyncio.timeout(PATIENCE_SECONDS):
        with pytest.raises(
            StorageError, match=f"cannot connect to .*{address}/orders.*; nothing was written: no server greet"
        ):
            await NatsStore.open(f"nats://{address}/orders?timeout=0.2")
    server.close()
    await server.wait_closed()


async def test_a_foreign_stream_or_a_newer_journal_is_not_changed(url: str) -> None:
    name = name_in(url)
    foreign = {"name": name, "subjects": [f"elsewhere.{name}"], "storage": "file"}
    await asked(url, f"$JS.API.STREAM.CREATE.{name}", foreign)
    with pytest.raises(JournalFormatError, match=f"the stream '{name}' is not part of a journal; it was not changed"):
        await NatsStore.open(url)
    await asked(url, f"$JS.API.STREAM.DELETE.{name}", {})
    async with Journal.open(url):
        pass
    info = await asked(url, f"$JS.API.STREAM.INFO.{name}", {})
    config = info["config"]
    assert isinstance(config, dict)
    config["metadata"]["calliope.format"] = "99"
    await asked(url, f"$JS.API.STREAM.UPDATE.{name}", config)
    with pytest.raises(JournalFormatError, match="a journal of format 99; this version of Calliope reads up to 4"):
        await NatsStore.open(url)


async def test_a_user_needs_no_more_than_the_documented_rights() -> None:
    publish = '["calliope.orders.>", "$JS.API.STREAM.INFO.*", "$JS.API.STREAM.MSG.GET.*", "$JS.API.DIRECT.GET.*",'
    publish += ' "$JS.API.STREAM.PURGE.orders_notes"]'
    clerk = f'{{user: clerk, password: c, permissions: {{publish: {publish}, subscribe: ["_INBOX.>", "calliope.>"]}}}}'
    reader = '{user: reader, password: r, permissions: {publish: ["$JS.API.>"]}}'
    with own_server(more=f"authorization {{users: [{{user: owner, password: o}}, {clerk}, {reader}]}}") as server:
        async with Journal.open(f"nats://owner:o@{server.address}/orders") as journal:
            await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 1))
        async with Journal.open(f"nats://clerk:c@{server.address}/orders") as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Other", 2), tags=["red"], event_id="id")
            await journal.snapshots.save_snapshot("a", {"sum": 3}, sequence_number=2)
            await journal.snapshots.delete_snapshots("a", keep=0)
            assert [event.data for event in await stream.query().run_collect()] == [1, 2]
        async with Journal.open(f"nats://reader:r@{server.address}/orders") as journal:
            stream = journal.event_stream("a", UntypedEvent)
            assert [event.data for event in await stream.query().run_collect()] == [1, 2]
            with pytest.raises(JournalFormatError, match="permissions violation"):
                await stream.persist(UntypedEvent("Happened", 3))
