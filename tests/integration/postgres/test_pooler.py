"""Journals and keys behind a real PgBouncer, which lends another session for each transaction."""

import select
import socket
from collections.abc import Iterator
from contextlib import aclosing

import anyio
import anyio.to_thread
import psycopg
import pytest

from calliope import Journal, JournalBusyError, StorageError, UntypedEvent
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.listener import PostgresListener
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from replication import Node
from tests.helpers.pgbouncer import in_each_session, pgbouncer
from tests.helpers.postgres import new_schema, own_server, url_of_schema
from tests.helpers.waiting import block_until
from tests.integration.postgres.databases import database, happened, values
from tests.integration.postgres.statements import LEFT_IN_SESSION, PATIENCE_SECONDS, SESSIONS, suspend_log_writer
from tests.unit.personal.people import ADA, GRACE, Happened, Registered

pytestmark = pytest.mark.anyio


@pytest.fixture
def pooled(postgres_url: str) -> Iterator[str]:
    with pgbouncer(postgres_url, size=SESSIONS) as url:
        yield url


@pytest.mark.parametrize("stated", ["", "&pooler=transaction", "&pooler=session"], ids=["found", "stated", "misstated"])
async def test_journals_that_share_a_pooler_stay_apart(postgres_url: str, pooled: str, stated: str) -> None:
    schemas = [new_schema(), f'{new_schema()} "50%25\'s"', new_schema()]

    async def write(schema: str) -> None:
        async with Journal.open(url_of_schema(pooled + stated, schema)) as journal:
            for number in range(12):  # psycopg would prepare a statement after five uses
                await journal.event_stream("a", UntypedEvent).persist(happened([schema, number]))
                assert len(await values(journal)) == number + 1

    async with anyio.create_task_group() as tasks:
        for schema in schemas:
            tasks.start_soon(write, schema)
    for schema in schemas:
        async with Journal.open(url_of_schema(postgres_url, schema)) as journal:
            assert await values(journal) == [[schema, number] for number in range(12)]


async def test_nothing_stays_in_a_session_and_no_session_stays_borrowed(pooled: str) -> None:
    url, keys = url_of_schema(pooled, new_schema()), url_of_schema(pooled, new_schema())
    async with (
        Journal.open(url, keys=keys, durability="relaxed") as journal,
        aclosing(await PostgresStore.open(url, read_only=True)) as reading,
    ):
        for number in range(8):
            people = journal.event_stream(f"people-{number // 2}", Happened)
            await people.persist([Registered("ada", ADA), Registered("grace", GRACE)])
            await everything(reading)
        await journal.forget("ada")
        assert await people.query().run_collect() == [Registered("ada", ""), Registered("grace", GRACE)] * 2
        assert await anyio.to_thread.run_sync(in_each_session, pooled, SESSIONS, LEFT_IN_SESSION) == [[]] * SESSIONS
        with pytest.raises(StorageError, match="read-only"):
            await reading.append(append_of("a"))


async def test_what_other_clients_leave_in_sessions_does_not_matter(postgres_url: str, pooled: str) -> None:
    left = (
        "SET search_path TO public; SET synchronous_commit TO off; SET default_transaction_isolation TO serializable;"
        " CREATE TEMPORARY TABLE event (); CREATE TEMPORARY TABLE journal (); PREPARE _pg3_0 AS SELECT 1"
    )
    in_each_session(pooled, SESSIONS, left)
    schema = new_schema()
    async with Journal.open(url_of_schema(pooled, schema)) as journal:
        for number in range(3):
            await journal.event_stream("a", UntypedEvent).persist(happened(number))
    async with Journal.open(url_of_schema(postgres_url, schema)) as journal:
        assert await values(journal) == [0, 1, 2]


@pytest.mark.parametrize(("durable", "default", "used"), [(True, "off", "on"), (False, "on", "off")])
def test_every_kind_of_transaction_has_the_settings(postgres_url: str, durable: bool, default: str, used: str) -> None:
    names = "synchronous_commit", "transaction_isolation", "statement_timeout", "lock_timeout", "search_path"
    asked = f"SELECT {', '.join(f'current_setting({name!r})' for name in names)}".encode()
    defaults = f"synchronous_commit = {default}", "default_transaction_isolation = serializable"
    with database(postgres_url, *defaults) as direct, pgbouncer(direct.replace("&schema=orders", "")) as pooled:
        with PostgresAddress.parse(f"{pooled}&statement_timeout=7", durable=durable).connect() as connection:
            cursors = [connection.execute(asked), connection.cursor(binary=True).execute(asked)]
            for block in (connection.together, connection.transaction, connection.beginning, connection.committing):
                with block():
                    cursors.append(connection.execute(asked))
            with pytest.raises(psycopg.errors.DivisionByZero):
                connection.execute("SELECT 1 / 0")
            cursors.append(connection.execute(asked))
        expected = (used, "read committed", "7s", "15s", '"calliope", pg_temp')
        assert [cursor.fetchone() for cursor in cursors] == [expected] * 7


async def test_a_pool_of_one_session_serves_processes_that_create_a_journal_at_once(postgres_url: str) -> None:
    async def write(url: str) -> None:
        async with Journal.open(url) as journal:
            await journal.event_stream("a", UntypedEvent).persist(happened(1))

    for size in (1, SESSIONS):
        with pgbouncer(postgres_url, size=size) as pooled:
            url = url_of_schema(pooled, new_schema())
            async with anyio.create_task_group() as tasks:
                for _ in range(4):
                    tasks.start_soon(write, url)
            async with Journal.open(url) as journal:
                assert await values(journal) == [1] * 4


async def test_live_queries_follow_across_the_pooler_in_both_directions(
    postgres_url: str, pooled: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("calliope.stores.postgres.listener.LOOK_SECONDS", 10 * PATIENCE_SECONDS)
    schema = new_schema()
    async with (
        Journal.open(url_of_schema(pooled, schema)) as behind,
        Journal.open(url_of_schema(postgres_url, schema)) as direct,
    ):
        for number, (writer, reader) in enumerate([(direct, behind), (behind, direct)] * 2):
            with anyio.fail_after(PATIENCE_SECONDS):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(reader.event_stream("a", UntypedEvent).live_query().take(number + 1).run_collect)
                    await anyio.to_thread.run_sync(block_until, lambda tail=reader.store.tail: tail.awaited)
                    await writer.event_stream("a", UntypedEvent).persist(happened(number))


@pytest.mark.parametrize("size", [1, SESSIONS])
async def test_a_node_is_refused_even_if_it_would_always_get_the_same_session(postgres_url: str, size: int) -> None:
    schema = new_schema()
    with pgbouncer(postgres_url, size=size) as pooled:
        with pytest.raises(StorageError, match=r"leads to a pooler.*connect the node directly.*pooler=session"):
            async with Node.open(url_of_schema(pooled, schema), replica_id="berlin"):
                raise AssertionError("it has opened")
        assert in_each_session(pooled, size, LEFT_IN_SESSION) == [[]] * size
        async with Node.open(url_of_schema(postgres_url, schema), replica_id="berlin"):
            pass


async def test_a_node_runs_behind_a_pooler_that_keeps_sessions(postgres_url: str) -> None:
    schema = new_schema()
    with pgbouncer(postgres_url, mode="session", size=20) as pooled:
        async with Node.open(f"{url_of_schema(pooled, schema)}&pooler=session", replica_id="berlin"):
            with pytest.raises(JournalBusyError, match="another node runs"):
                async with Node.open(url_of_schema(postgres_url, schema), replica_id="berlin"):
                    raise AssertionError("it has opened")


async def test_a_pooler_that_allows_no_transactions_is_refused(postgres_url: str) -> None:
    with pgbouncer(postgres_url, mode="statement") as pooled, pytest.raises(StorageError, match="statement pooling"):
        async with Journal.open(url_of_schema(pooled, new_schema())):
            raise AssertionError("it has opened")


def test_without_a_pooler_a_statement_goes_alone_and_is_prepared(postgres_url: str) -> None:
    with PostgresAddress.parse(postgres_url).connect() as connection:
        alone = "SELECT transaction_timestamp() = statement_timestamp()"
        assert connection.execute(alone).fetchone() == (True,)
        connection.execute("SELECT 1", prepare=True)
        assert connection.execute("SELECT statement FROM pg_prepared_statements").fetchall() == [("SELECT 1",)]


async def test_a_crash_that_the_pooler_hides_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only one process of the server is killed, so the server keeps its start time. No client is disconnected."""
    monkeypatch.setattr(PostgresListener, "_work", lambda self: None)
    with own_server() as server, pgbouncer(server.url, size=1) as pooled:
        url = f"{pooled}&timeout={PATIENCE_SECONDS:g}"
        async with aclosing(await PostgresStore.open(url, durable=False)) as store:
            async with aclosing(await PostgresStore.open(url)) as durable:
                kept = await durable.append(append_of("a", timestamp=1)) + await durable.append(append_of("b"))
            stopped = suspend_log_writer(server.url)
            for _ in range(2):
                await store.append(append_of("a", timestamp=2))
            stopped.kill()
            stopped.wait(PATIENCE_SECONDS)
            await anyio.to_thread.run_sync(block_until, lambda: has_recovered(pooled))
            async with aclosing(await PostgresStore.open(url)) as other:  # the journal ends where it did before
                kept += await other.append(append_of("b", b"\x01", b"\x02", timestamp=3))
            kept += await store.append(append_of("a", timestamp=4))
            assert kept[-1].sequence_number == 2
            assert await everything(store) == kept
            assert store.tail.setbacks == [2]


def has_recovered(url: str) -> bool:
    try:
        return in_each_session(url, 1, "SELECT pg_last_wal_replay_lsn()") != [[(None,)]]
    except psycopg.OperationalError:
        return False


async def test_a_read_is_repeated_if_both_the_server_and_the_pooler_report_the_end_of_its_session(
    postgres_url: str, pooled: str
) -> None:
    attempts = []

    def read(reader) -> int:
        attempts.append(connection := reader.connection)
        with connection.beginning():
            session = connection.execute("SELECT pg_backend_pid()")
        if len(attempts) == 1:
            with psycopg.connect(postgres_url) as operator:
                operator.execute("SELECT pg_terminate_backend(%s, 30000)", session.fetchone())
            with socket.socket(fileno=socket.dup(connection.fileno())) as peeking:  # both reports must have arrived
                block_until(lambda: select.select([peeking], [], [], 0)[0])
                block_until(lambda: peeking.recv(4096, socket.MSG_PEEK).count(b"SFATAL") == 2)
        connection.commit()
        return len(attempts)

    async with aclosing(await PostgresStore.open(url_of_schema(pooled, new_schema()))) as store:
        assert await store._read(read) == 2
