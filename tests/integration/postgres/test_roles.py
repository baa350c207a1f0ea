"""The PostgreSQL store with roles that need a password or have few connections."""

import asyncio
import time
from contextlib import suppress
from pathlib import Path

import anyio
import anyio.to_thread
import psycopg
import pytest

from calliope import (
    Journal,
    StorageError,
    UntypedEvent,
)
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client import address as postgres_address
from calliope.stores.postgres.client.failover_watch import FailoverWatch
from calliope.stores.postgres.client.takeover import Server
from tests.helpers.postgres import OwnServer, url_of_schema
from tests.integration.postgres.statements import PATIENCE_SECONDS, of

pytestmark = pytest.mark.anyio


def ask_for_password(url: str, role: str, password: str) -> None:
    """Create a role with a password; return when the server asks for it."""
    with psycopg.connect(url, autocommit=True) as server:
        server.execute(f"CREATE ROLE {role} LOGIN SUPERUSER PASSWORD '{password}'".encode())
        ((hba_file,),) = server.execute("SHOW hba_file").fetchall()
        rules = Path(hba_file).read_text()
        Path(hba_file).write_text(f"local all {role} scram-sha-256\nhost all {role} all scram-sha-256\n{rules}")
        server.execute("SELECT pg_reload_conf()")
    deadline = time.monotonic() + PATIENCE_SECONDS
    with suppress(psycopg.OperationalError):
        while time.monotonic() < deadline:
            psycopg.connect(url.replace("postgres:@", f"{role}:wrong@")).close()


def until_connected(url: str, role: str, count: int) -> None:
    """Wait until a role has a number of connections. A store listens on its own connection, in a thread."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    connected = f"SELECT count(*) FROM pg_stat_activity WHERE usename = '{role}'".encode()
    with psycopg.connect(postgres_address.PostgresAddress.parse(url).conninfo, autocommit=True) as connection:
        while connection.execute(connected).fetchone() != (count,):
            assert time.monotonic() < deadline
            time.sleep(0.01)


async def test_a_wrong_password_is_reported_but_never_shown_and_the_right_one_works_later(
    running: OwnServer, url: str
) -> None:
    async with Journal.open(url):
        pass
    ask_for_password(running.url, "locked", "right")
    locked = url.replace("postgres:@", "locked:right@") + "&timeout=0.2"
    with pytest.raises(StorageError, match="password authentication failed") as refused:
        await PostgresStore.open(locked.replace("right", "wrong"))
    assert "wrong" not in str(refused.value)
    async with Journal.open(locked) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await stream.persist(UntypedEvent("Happened", 1))
        of(url, "ALTER ROLE locked PASSWORD 'another'")
        of(url, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'locked'")
        for attempt in (lambda: stream.persist(UntypedEvent("Happened", 2)), stream.query().run_collect):
            with pytest.raises(StorageError, match="password authentication failed") as refused:
                await attempt()
            assert "right" not in str(refused.value)
        of(url, "ALTER ROLE locked PASSWORD 'right'")
        await stream.persist(UntypedEvent("Happened", 3))
        assert [event.data for event in await stream.query().run_collect()] == [1, 3]


async def test_a_server_without_a_free_connection_is_named_and_used_again_when_it_has_one(url: str) -> None:
    async with Journal.open(url) as journal:
        await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", 1))
    schema = postgres_address.PostgresAddress.parse(url).schema
    tables = f"ALL TABLES IN SCHEMA {schema}"
    of(url, "CREATE ROLE few LOGIN CONNECTION LIMIT 3")
    of(url, f"GRANT USAGE ON SCHEMA {schema} TO few; GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO few")
    async with Journal.open(url.replace("postgres:@", "few@")) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await anyio.to_thread.run_sync(until_connected, url, "few", 3)
        journal.store._readers.move()  # closes the connection that read while the journal opened
        of(url, "ALTER ROLE few CONNECTION LIMIT 2")  # one connection writes, one listens, none is left for reading
        await anyio.to_thread.run_sync(until_connected, url, "few", 2)
        with pytest.raises(StorageError, match=r'cannot connect to .*too many connections for role "few"'):
            await stream.query().run_collect()
        with pytest.raises(StorageError, match="too many connections"):
            await PostgresStore.open(url.replace("postgres:@", "few@"))
        await stream.persist(UntypedEvent("Happened", 2))
        of(url, "ALTER ROLE few CONNECTION LIMIT 9")
        assert [event.data for event in await stream.query().run_collect()] == [1, 2]


async def test_any_number_of_readers_share_the_connections_that_the_url_allows(running: OwnServer, url: str) -> None:
    of(url_of_schema(running.url, "public"), "CREATE ROLE counted LOGIN SUPERUSER")
    async with Journal.open(f"{url.replace('postgres:@', 'counted@')}&readers=2") as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await stream.persist([UntypedEvent("Happened", n) for n in range(3)])
        lengths: list[int] = []

        async def read() -> None:
            for _ in range(10):
                lengths.append(len(await stream.query().run_collect()))

        async with anyio.create_task_group() as group:
            for _ in range(40):
                group.start_soon(read)
        assert lengths == [3] * 400
        with psycopg.connect(running.url) as connection:
            counting = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'counted'"
            assert connection.execute(counting.encode()).fetchall()[0][0] in (3, 4)  # one writes and one listens


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])
async def test_the_look_for_a_failover_tells_a_refused_password_from_other_failures(
    running: OwnServer, closed_address: str, driver: str
) -> None:
    ask_for_password(running.url, role := f"asks_with_{driver}", "right")

    async def answer(url: str) -> object:
        return await asyncio.wrap_future(FailoverWatch(url.replace("postgresql:", f"postgresql+{driver}:"))._ask(None))

    assert isinstance(await answer(running.url.replace("postgres:@", f"{role}:right@")), Server)
    assert await answer(running.url.replace("postgres:@", f"{role}:wrong@")) == "refused"
    assert await answer(f"postgresql://{role}:wrong@{closed_address}/postgres") is None
