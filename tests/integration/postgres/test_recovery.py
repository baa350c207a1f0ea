"""The PostgreSQL store after failed transactions, and after servers were unavailable, replaced or lost data."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import anyio
import anyio.to_thread
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from calliope import Journal, JournalBusyError, StorageError, UntypedEvent
from calliope.stores.postgres.client import address
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.connection import AnsweringConnection
from calliope.stores.postgres.reading import readers
from crdts import VersionVector
from tests.helpers.postgres import OwnServer, new_schema, own_server, url_of_schema
from tests.helpers.waiting import until
from tests.integration.postgres.statements import suspend_log_writer

pytestmark = pytest.mark.anyio

PATIENCE_SECONDS = 120.0


@pytest.fixture
def url(postgres_url: str) -> str:
    return url_of_schema(postgres_url, new_schema())


@pytest.fixture(scope="module")
def running() -> Iterator[OwnServer]:
    """A server that a test may kill if it starts it again."""
    with own_server() as server:
        yield server


def happened(value: object) -> UntypedEvent:
    return UntypedEvent("Happened", value)


@contextmanager
def locked(url: str, what: str = "SELECT FROM journal FOR UPDATE") -> Iterator[None]:
    """Hold a lock in the journal's schema, like a migration."""
    with PostgresAddress.parse(url).connect() as other, other.transaction():
        other.execute("SET LOCAL lock_timeout = 0")  # the journal's listener may hold a lock for a moment
        other.execute(what.encode())
        yield


@pytest.mark.parametrize("refusals", [2, 7, 12])
async def test_a_journal_that_was_busy_any_number_of_times_is_written_afterwards(
    url: str, monkeypatch: pytest.MonkeyPatch, refusals: int
) -> None:
    monkeypatch.setattr(address, "LOCK_SECONDS", 0.01)
    async with Journal.open(url) as journal:
        with locked(url):
            for number in range(refusals):
                with pytest.raises(JournalBusyError):
                    await journal.event_stream(f"busy-{number}", UntypedEvent).persist(happened(number))
        for number in range(10):
            await journal.event_stream(f"later-{number}", UntypedEvent).persist(happened(number))
        assert len(await journal.records(event_type=UntypedEvent).run_collect()) == 10


async def test_a_journal_that_could_not_be_read_any_number_of_times_is_read_afterwards(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(address, "LOCK_SECONDS", 0.01)
    async with Journal.open(f"{url}&readers=1") as journal:
        node = journal.replicated_event_stream("a", UntypedEvent, replica_id="berlin", follows="observed")
        await node.persist(happened(1))
        for _ in range(8):
            everything = "LOCK TABLE replica, replica_log, log_entry IN ACCESS EXCLUSIVE MODE"
            with locked(url, everything), pytest.raises(JournalBusyError):
                await journal.store.read_log(have=VersionVector(), after=0, bytes_max=1000)
        for _ in range(8):
            assert len((await journal.store.read_log(have=VersionVector(), after=0, bytes_max=1000)).entries) == 1


async def test_a_session_that_has_become_read_only_is_left_for_one_that_has_not(url: str) -> None:
    """As after a failover behind a proxy, or on Aurora: the old connection stays open and rejects every write."""
    async with Journal.open(url) as journal, Journal.open(url) as other:

        async def reading_session() -> object:
            return await journal.store._read(lambda reader: reader.connection.info.backend_pid)

        stream, heard = journal.event_stream("a", UntypedEvent), list[object]()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(stream.live_query().take(4).run_for_each, heard.append)
            await stream.persist(happened(1))
            for number in (2, 3):
                before = await reading_session()
                await journal.store._write(lambda session: session.execute("SET default_transaction_read_only TO on"))
                await stream.persist(happened(number))
                assert await reading_session() != before
            await other.event_stream("a", UntypedEvent).persist(happened(4))
        assert [event.data for event in await stream.query().run_collect()] == [1, 2, 3, 4]
        assert heard == [happened(number) for number in (1, 2, 3, 4)]


async def test_a_server_that_only_reads_is_named_after_the_stated_time(url: str) -> None:
    async with Journal.open(url):
        pass
    async with Journal.open(f"{url}&timeout=0.1&options=-c%20default_transaction_read_only%3Don") as journal:
        for _ in range(2):
            with pytest.raises(StorageError, match=r"nothing was written: .*session is read-only"):
                await journal.event_stream("a", UntypedEvent).persist(happened(1))
        assert await journal.event_stream("a", UntypedEvent).query().run_collect() == []


@pytest.fixture
def repeated_reads(monkeypatch: pytest.MonkeyPatch) -> list[BaseException]:
    """The errors after which a reader has paused, and decided to try again."""
    errors, may_repeat = list[BaseException](), readers.may_repeat

    def decide_and_note(error: BaseException, *arguments: Any) -> bool:
        if is_repeated := may_repeat(error, *arguments):
            errors.append(error)
        return is_repeated

    monkeypatch.setattr(readers, "may_repeat", decide_and_note)
    return errors


async def test_readers_wait_for_a_server_that_is_restarted(running: OwnServer, repeated_reads: list) -> None:
    async with Journal.open(f"{url_of_schema(running.url, 'orders')}&timeout={PATIENCE_SECONDS:g}") as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await stream.persist(happened(1))
        found: list[object] = []

        async def read() -> None:
            found.extend(await stream.query().run_collect())

        running.kill()
        async with anyio.create_task_group() as tasks:
            for _ in range(9):
                tasks.start_soon(read)
            await until(lambda: len(repeated_reads) >= 9 or found)
            assert found == []
            await anyio.to_thread.run_sync(running.start)
        assert found == [happened(1)] * 9


async def test_closing_a_journal_ends_the_waiting_of_its_readers(running: OwnServer, repeated_reads: list) -> None:
    async def read(journal: Journal) -> None:
        with pytest.raises(StorageError, match="cannot connect to"):
            await journal.event_stream("a", UntypedEvent).query().run_collect()

    url = f"{url_of_schema(running.url, 'orders')}&timeout=86400"
    with anyio.fail_after(PATIENCE_SECONDS):
        async with anyio.create_task_group() as tasks, Journal.open(url) as journal:
            running.kill()
            tasks.start_soon(read, journal)
            await until(lambda: repeated_reads)
    running.start()


async def check_that_a_primary_is_preferred(standby: str, primary: str) -> None:
    hosts = ",".join(conninfo_to_dict(url)["host"] for url in (standby, primary))
    async with Journal.open(f"postgresql:///postgres?user=postgres&host={hosts}&schema={new_schema()}") as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await stream.persist(happened(1))
        assert await stream.query().run_collect() == [happened(1)]


async def test_a_journal_is_read_on_a_standby_and_written_once_that_is_promoted(
    running: OwnServer, postgres_url: str
) -> None:
    url = f"{url_of_schema(running.url, 'standby')}&timeout={PATIENCE_SECONDS:g}"
    async with Journal.open(url) as journal:
        await journal.event_stream("a", UntypedEvent).persist(happened(1))
    running.kill()
    running.start(as_standby=True)
    await check_that_a_primary_is_preferred(running.url, postgres_url)
    seen: list[object] = []
    with anyio.fail_after(PATIENCE_SECONDS):
        async with Journal.open(url) as journal, anyio.create_task_group() as tasks:
            stream = journal.event_stream("a", UntypedEvent)
            assert await stream.query().run_collect() == [happened(1)]
            tasks.start_soon(stream.live_query().take(3).run_for_each, seen.append)
            tasks.start_soon(stream.persist, happened(2))
            with psycopg.connect(running.url, autocommit=True) as server:
                server.execute("SELECT pg_promote()")
            async with Journal.open(url) as other:
                await other.event_stream("a", UntypedEvent).persist(happened(3))
    assert seen[0] == happened(1)
    assert sorted(event.data for event in seen) == [1, 2, 3]


async def test_after_a_crash_a_relaxed_journal_only_lacks_its_last_events(running: OwnServer) -> None:
    url = f"{url_of_schema(running.url, 'relaxed')}&timeout={PATIENCE_SECONDS:g}"
    with anyio.fail_after(PATIENCE_SECONDS):
        async with Journal.open(url, durability="relaxed") as journal, Journal.open(url, durability="relaxed") as other:
            stream = journal.event_stream("a", UntypedEvent)
            heard: list[int] = []
            live = other.event_stream("a", UntypedEvent).live_query().map(lambda event: event.data)
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(live.run_for_each, heard.append)
                suspend_log_writer(running.url)
                for number in range(50):
                    await stream.persist(happened(number))
                await until(lambda: len(heard) == 50)
                running.kill()
                await anyio.to_thread.run_sync(running.start)
                for number in range(50, 100):
                    await stream.persist(happened(number))
                await until(lambda: heard[-1] == 99)
                tasks.cancel_scope.cancel()
            records = await stream.records().run_collect()
            left = len(records) - 50
            assert left < 50
            assert [record.data.data for record in records] == [*range(left), *range(50, 100)]
            assert [record.sequence_number for record in records] == list(range(1, left + 51))
            assert heard == list(range(100))


@pytest.mark.parametrize("statement", range(1, 7))
async def test_a_connection_that_is_lost_while_a_journal_opens_is_a_storage_error(
    url: str, monkeypatch: pytest.MonkeyPatch, statement: int
) -> None:
    async with Journal.open(url):
        pass
    execute, executed = AnsweringConnection.execute, list[object]()

    def execute_or_lose(connection: AnsweringConnection, *arguments: object, **options: object) -> object:
        executed.append(arguments)
        if len(executed) == statement:
            with psycopg.connect(PostgresAddress.parse(url).conninfo) as other:
                other.execute("SELECT pg_terminate_backend(%s, 5000)", (connection.info.backend_pid,))
        return execute(connection, *arguments, **options)

    monkeypatch.setattr(AnsweringConnection, "execute", execute_or_lose)
    with suppress(StorageError):  # the listener repeats its own statements; no other error may come out
        async with Journal.open(url):
            pass
    assert len(executed) >= statement
