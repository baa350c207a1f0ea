"""Everything works in a database that publishes all its tables, also with the tables of earlier releases."""

import secrets
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

import psycopg
import pytest

from calliope import Journal, StorageError, event
from calliope.domain import Outbox, Projection
from calliope.domain.sql_view import SqlView
from calliope.personal.postgres_keys import PostgresKeys
from tests.helpers.postgres import OwnServer, own_server
from tests.integration.postgres.statements import value_of

pytestmark = pytest.mark.anyio


@event("publications.happened")
@dataclass
class Happened:
    n: int


EVENT = Happened(1)
PUBLISH = "CREATE PUBLICATION everything FOR ALL TABLES"
AS_EARLIER_RELEASES = "ALTER TABLE journal REPLICA IDENTITY DEFAULT; ALTER TABLE replica REPLICA IDENTITY DEFAULT"
TABLES = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND oid >= 16384"


@pytest.fixture
def url(running: OwnServer) -> Iterator[str]:
    """A database of its own."""
    name = f"published_{secrets.token_hex(4)}"
    with psycopg.connect(running.url, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}".encode())
        yield running.url.replace("/postgres?", f"/{name}?")
        connection.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())


async def write(journal: Journal) -> None:
    await journal.event_stream("plain", Happened).persist(EVENT)
    await journal.replicated_event_stream("shared", Happened, replica_id="berlin", follows="observed").persist(EVENT)


def delete_from_every_table(url: str) -> set[str]:
    """Return the names of all tables. PostgreSQL refuses the statement even if it would delete no row."""
    with psycopg.connect(url) as connection:
        tables = {name for (name,) in connection.execute(TABLES).fetchall()}
        for name in tables:
            connection.execute(f"DELETE FROM {name} WHERE false".encode())
    return tables


async def older_journal(url: str) -> str:
    """Make a journal as earlier releases did, and return the URL of a role that may write to it."""
    async with Journal.open(url):
        role = f"role_{secrets.token_hex(4)}"
    value_of(url, f"{AS_EARLIER_RELEASES}; CREATE ROLE {role}; GRANT USAGE ON SCHEMA calliope TO {role}")
    value_of(url, f"GRANT ALL ON ALL TABLES IN SCHEMA calliope TO {role}")
    return f"{url}&options=-c%20role%3D{role}"


async def test_every_table_of_every_part_has_a_replica_identity(url: str, caplog: pytest.LogCaptureFixture) -> None:
    value_of(url, PUBLISH)
    outbox = Outbox(Happened)
    with psycopg.connect(url) as connection:
        outbox.create_table(connection)
        outbox.add(connection, "relayed", EVENT)
    async with (
        Journal.open(url, keys=url) as journal,
        SqlView(url, "CREATE TABLE IF NOT EXISTS seen (id bigint PRIMARY KEY)") as view,
    ):
        await write(journal)
        await outbox.relay(journal, url).catch_up()
        projection = Projection("seen", journal, view)
        projection.on(Happened)(lambda record, rows: rows.write("INSERT INTO seen VALUES (:n)", n=record.position))
        await projection.catch_up()
        await projection.rebuild()
        assert len(await view.fetch("SELECT id FROM seen")) == 3
    expected = {"calliope.journal", "calliope_keys.format", "calliope_outbox_state", "calliope_projection"}
    assert delete_from_every_table(url) > expected
    assert not caplog.records


async def test_the_owner_gives_existing_tables_their_identity(url: str, caplog: pytest.LogCaptureFixture) -> None:
    await older_journal(url)
    PostgresKeys(url).close()
    value_of(url, f"ALTER TABLE calliope_keys.format REPLICA IDENTITY DEFAULT; {PUBLISH}")
    async with Journal.open(url, read_only=True):
        pass
    with closing(PostgresKeys(url)):
        async with Journal.open(url) as journal:
            await write(journal)
    assert delete_from_every_table(url)
    assert not caplog.records


async def test_another_role_is_told_the_statements(url: str, caplog: pytest.LogCaptureFixture) -> None:
    as_role = await older_journal(url)
    async with Journal.open(as_role) as journal:
        await write(journal)
        assert not caplog.records
        value_of(url, PUBLISH)
        with pytest.raises(StorageError, match=r"nothing was written.*ALTER TABLE journal REPLICA IDENTITY FULL"):
            await write(journal)
    async with Journal.open(as_role) as journal:
        remedies = [message.partition("not own it. Run as its owner: ")[2] for message in caplog.messages]
        assert remedies == [f"ALTER TABLE calliope.{table} REPLICA IDENTITY FULL" for table in ("journal", "replica")]
        for message in caplog.messages:
            value_of(url, message.rpartition(": ")[2])
        await write(journal)


async def test_opening_does_not_wait_for_a_dump(url: str, caplog: pytest.LogCaptureFixture) -> None:
    await older_journal(url)
    value_of(url, PUBLISH)
    with psycopg.connect(url) as dump:
        dump.execute("LOCK calliope.journal IN ACCESS SHARE MODE")
        async with Journal.open(url):
            (message,) = caplog.messages
    assert "another session kept it locked. Run as its owner: ALTER TABLE calliope.journal" in message
    async with Journal.open(url) as journal:
        await write(journal)


async def test_an_older_journal_opens_where_all_changes_of_tables_are_forbidden(url: str) -> None:
    await older_journal(url)
    value_of(url, "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no DDL''; END'")
    value_of(
        url, "DROP TABLE event_by_type; CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION refuse()"
    )
    async with Journal.open(url) as journal:
        await write(journal)
    assert value_of(url, "SELECT to_regclass('event_by_type')") is None


async def test_a_published_view_table_without_a_key_is_named(url: str, caplog: pytest.LogCaptureFixture) -> None:
    tables = ['CREATE TABLE IF NOT EXISTS "Loose" (n int)', "CREATE TABLE IF NOT EXISTS keyed (n int PRIMARY KEY)"]
    async with SqlView(url, *tables):
        assert not caplog.records
    value_of(url, f"CREATE TABLE public.of_the_application (n int); {PUBLISH}")
    async with SqlView(url, *tables):
        (message,) = caplog.messages
    assert message.endswith('run: ALTER TABLE public."Loose" REPLICA IDENTITY FULL')
    value_of(url, message.rpartition(": ")[2])
    async with SqlView(url, *tables):
        assert caplog.messages == [message]


@pytest.mark.parametrize(
    ("published", "is_added"), [("ALL TABLES", False), ("TABLES IN SCHEMA calliope", False), ("TABLE journal", True)]
)
@pytest.mark.slow
async def test_a_table_that_would_stop_a_subscriber_is_left_to_the_operator(
    published: str, is_added: bool, caplog: pytest.LogCaptureFixture
) -> None:
    with own_server() as server:
        url = server.url
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute("ALTER SYSTEM SET wal_level = logical")
        server.stop()
        server.start()
        await older_journal(url)
        value_of(url, f"DROP TABLE event_by_type; CREATE PUBLICATION everything FOR {published}")
        value_of(url, "SELECT pg_create_logical_replication_slot('subscriber', 'pgoutput')")
        async with Journal.open(url) as journal:
            await write(journal)
        assert value_of(url, "SELECT to_regclass('event_by_type') IS NOT NULL") == is_added
        assert len(caplog.messages) == (0 if is_added else 1)
        for message in caplog.messages:
            value_of(url, message.rpartition(": ")[2])
        caplog.clear()
        async with Journal.open(url):
            assert not caplog.records
