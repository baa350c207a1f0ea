"""Opening a journal on PostgreSQL: URLs, schemas and servers that are accepted or rejected."""

import socket
import time
from urllib.parse import quote

import anyio
import anyio.to_thread
import pytest

from calliope import (
    Journal,
    JournalFormatError,
    StorageError,
    UntypedEvent,
)
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client import address as postgres_address
from tests.helpers.postgres import OwnServer, new_schema, url_of_schema
from tests.integration.postgres.statements import PATIENCE_SECONDS, of

pytestmark = pytest.mark.anyio


async def test_an_invalid_url_or_server_is_rejected_by_name(running: OwnServer, closed_address: str) -> None:
    with pytest.raises(StorageError, match=r'database "nowhere" does not exist'):
        await PostgresStore.open(running.url.replace("/postgres?", "/nowhere?"))
    with pytest.raises(StorageError, match=r'role "nobody" does not exist') as refused:
        await PostgresStore.open(running.url.replace("postgres:@", "nobody:secret@"))
    assert "secret" not in str(refused.value)
    with pytest.raises(StorageError, match="cannot connect to"):
        await PostgresStore.open(f"postgresql://postgres@{closed_address}/postgres")
    for url, expected in (
        ("postgresql://h/d?readers=0", "readers must be from 1 to 64, not '0'"),
        ("postgresql://h/d?schema=", "the name of a schema must have 1 to 48 bytes, not ''"),
        ("postgresql://h/d?timeout=soon", "timeout must be a number of seconds above 0, not 'soon'"),
        ("postgresql://h/d?statement_timeout=0", "statement_timeout must be a number of seconds above 0, not '0'"),
        ("postgresql://h/d?colour=red", "colour"),
    ):
        with pytest.raises(ValueError, match=expected):
            Journal.open(url)


async def test_a_schema_with_other_tables_or_a_newer_journal_is_not_changed(running: OwnServer, url: str) -> None:
    async with Journal.open(url):
        pass
    of(url, "UPDATE journal SET format = 99")
    with pytest.raises(JournalFormatError, match="a journal of format 99; this version of Calliope reads up to 6"):
        await PostgresStore.open(url)
    schema = new_schema()
    of(running.url, f"CREATE SCHEMA {schema}; CREATE TABLE {schema}.journal (headline text)")
    with pytest.raises(JournalFormatError, match="a table named journal that cannot be used as one"):
        await PostgresStore.open(url_of_schema(running.url, schema))


@pytest.mark.parametrize("name", ["Orders", 'of "Zoë"; DROP', "a.b-c"], ids=["capitals", "quotes", "dots"])
async def test_a_schema_may_have_any_name(running: OwnServer, name: str) -> None:
    url = url_of_schema(running.url, quote(name))
    async with Journal.open(url) as journal, Journal.open(url) as other:
        live = other.event_stream("a", UntypedEvent).live_query().take(2).map(lambda event: event.data)
        seen: list[object] = []
        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as group:
                group.start_soon(live.run_for_each, seen.append)
                for n in (1, 2):
                    await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", n))
        assert seen == [1, 2]


async def test_a_server_that_is_too_old_is_refused_by_its_version(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postgres_address, "SERVER_VERSION_MIN", 990_000)
    with pytest.raises(JournalFormatError, match=r"is a PostgreSQL \d\d; Calliope needs 99 or newer"):
        await PostgresStore.open(url)


@pytest.mark.soak
async def test_a_server_that_accepts_and_never_answers_is_an_error_within_the_stated_time() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        began = time.monotonic()
        with pytest.raises(StorageError, match=r"cannot connect to .*; nothing was written: .*timeout expired"):
            await PostgresStore.open(f"postgresql://postgres@127.0.0.1:{port}/postgres?connect_timeout=2")
        assert time.monotonic() - began < PATIENCE_SECONDS


async def test_journals_are_made_and_migrated_once_however_many_open_them_at_a_time(url: str) -> None:
    stores: list[PostgresStore] = []

    async def open_store() -> None:
        stores.append(await PostgresStore.open(url))

    async with anyio.create_task_group() as group:
        for _ in range(6):
            group.start_soon(open_store)
    assert len({store.journal_id for store in stores}) == 1
    for store in stores:
        await store.aclose()
