"""Each kind of connection creates the outbox, adds to it, rolls back, and is refused in autocommit mode."""

import asyncio
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import asyncpg
import pytest
from psycopg2.extras import RealDictCursor
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from calliope import Journal
from calliope.domain import Outbox, OutboxError
from tests.outboxes import Placed, numbers

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ROOT = Path(__file__).parents[3]


@pytest.fixture(params=["sqlite", "postgres"])
def database(request, tmp_path):
    """The URL of a database, and an outbox for it."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/shop.db", Outbox(Placed)
    url = request.getfixturevalue("postgres_url").replace("postgresql://", "postgresql+psycopg2://")
    return url, Outbox(Placed, table=request.getfixturevalue("table"))


async def relayed(outbox, url):
    async with Journal.open("memory://") as journal:
        await outbox.relay(journal, url).catch_up()
        return await numbers(journal, "order-%s?")


def use(outbox, connection):
    for _ in range(2):
        outbox.create_table(connection)
        connection.commit()
    for number, end in enumerate([connection.commit, connection.rollback, connection.commit]):
        outbox.add(connection, "order-%s?", Placed(number))
        assert outbox.waiting(connection)[-1].data == Placed(number)
        end()


async def use_async(outbox, connection):
    await outbox.create_table_async(connection)
    await connection.commit()
    for number, end in enumerate([connection.commit, connection.rollback, connection.commit]):
        await outbox.add_async(connection, "order-%s?", Placed(number))
        assert (await outbox.waiting_async(connection))[-1].data == Placed(number)
        await end()
    with pytest.raises(TypeError, match=r"is asynchronous: use `await outbox\.add_async"):
        outbox.add(connection, "order", Placed(9))


def test_creating_an_existing_outbox_waits_for_no_writer(table, connect):
    outbox = Outbox(Placed, table=table)
    with closing(connect()) as writer, closing(connect(options="-c lock_timeout=1000")) as starting:
        outbox.create_table(writer)
        writer.commit()
        outbox.add(writer, "order", Placed(1))
        outbox.create_table(starting)
        cursor = starting.cursor()
        cursor.execute("SELECT to_regclass(%s)::text", [f"{table}_parked"])
        assert cursor.fetchall() == [(f"{table}_parked",)]


async def test_psycopg2(postgres_url, table, connect):
    outbox = Outbox(Placed, table=table)
    with closing(connect(cursor_factory=RealDictCursor)) as connection:
        use(outbox, connection)
        connection.autocommit = True
        with pytest.raises(OutboxError, match="autocommit"):
            outbox.add(connection, "order-%s?", Placed(7))
        for number, end in [(8, connection.rollback), (9, connection.commit)]:
            with connection:  # begins a transaction also in autocommit mode
                outbox.add(connection, "order-%s?", Placed(number))
                end()
    assert await relayed(outbox, postgres_url) == [0, 2, 9]


async def test_asyncpg(postgres_url, table):
    outbox = Outbox(Placed, table=table)
    async with asyncpg.create_pool(postgres_url, min_size=1) as pool, pool.acquire() as lent:
        plain = await asyncpg.connect(postgres_url)
        for connection in (plain, lent):
            await outbox.create_table_async(connection)
            with pytest.raises(OutboxError, match="autocommit"):
                await outbox.add_async(connection, "order-%s?", Placed(9))
            for number, end in enumerate(["COMMIT", "ROLLBACK"]):
                await connection.execute("BEGIN")
                await outbox.add_async(connection, "order-%s?", Placed(number))
                assert (await outbox.waiting_async(connection))[-1].data == Placed(number)
                await connection.execute(end)
        await plain.close()
    assert await relayed(outbox, postgres_url) == [0, 0]


async def test_sqlalchemy(database):
    url, outbox = database
    with ExitStack() as stack:
        engine = create_engine(url)
        stack.callback(engine.dispose)
        for connection in (engine.connect(), Session(engine), scoped_session(sessionmaker(engine))):
            stack.callback(connection.close)
            use(outbox, connection)
        with (
            engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection,
            pytest.raises(OutboxError, match="autocommit"),
        ):
            outbox.add(connection, "order-%s?", Placed(9))
    assert await relayed(outbox, url) == [0, 2] * 3


async def test_async_sqlalchemy(database):
    url, outbox = database
    engine = create_async_engine(url.replace("sqlite:", "sqlite+aiosqlite:").replace("+psycopg2", "+asyncpg"))
    try:
        scoped = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
        for connection in (await engine.connect(), AsyncSession(engine), scoped):
            await use_async(outbox, connection)
            await connection.close()
        async with engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection:
            with pytest.raises(OutboxError, match="autocommit"):
                await outbox.add_async(connection, "order-%s?", Placed(9))
    finally:
        await engine.dispose()
    assert await relayed(outbox, url) == [0, 2] * 3


DJANGO = """
import asyncio, sys
import django, psycopg2, pytest
from django.conf import settings
from django.db import InterfaceError, OperationalError, connection, transaction
from calliope import Journal
from calliope.domain import Outbox, OutboxError, in_thread
from calliope.domain.reacting.outages import is_outage
from tests.outboxes import Placed, numbers

options = psycopg2.extensions.parse_dsn(sys.argv[1])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "CONN_MAX_AGE": 60}
settings.configure(DATABASES={"default": {**database, "OPTIONS": options}})
django.setup()
outbox = Outbox(Placed, table=sys.argv[2])
with connection.schema_editor() as editor:
    outbox.create_table(editor.connection)
with pytest.raises(OutboxError, match="atomic"):
    outbox.add(connection, "order", Placed(0))
with transaction.atomic():
    outbox.add(connection, "order", Placed(1))
    with transaction.atomic():
        outbox.add(connection, "order", Placed(2))
        transaction.set_rollback(True)
    outbox.add(connection, "order", Placed(3))
    assert [each.data for each in outbox.waiting(connection)] == [Placed(1), Placed(3)]

@in_thread
def query(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()

async def main():
    async with Journal.open("memory://") as journal:
        await outbox.relay(journal, connection).catch_up()
        assert await numbers(journal, "order") == [1, 3]
    with pytest.raises(OperationalError) as lost:
        await query("SELECT pg_terminate_backend(pg_backend_pid())")
    assert is_outage(lost.value)
    assert await query("SELECT 1") == (1,)

asyncio.run(main())
"""


def test_django_on_postgres(postgres_url, table):
    subprocess.run([sys.executable, "-c", DJANGO, postgres_url, table], cwd=ROOT, check=True, timeout=120)


@pytest.mark.parametrize("name", ["journal.db", "keys.db"])
async def test_an_outbox_stays_out_of_the_files_of_a_journal(tmp_path, name):
    outbox, path, refusal = Outbox(Placed), tmp_path / name, "is a journal or a key store"
    async with Journal.open(tmp_path / "journal.db", keys=tmp_path / "keys.db") as journal:
        with pytest.raises(OutboxError, match=refusal):
            await outbox.relay(journal, path).catch_up()
    engine = create_engine(f"sqlite:///{path}")
    with closing(sqlite3.connect(path)) as plain, engine.connect() as connection:
        for each in (plain, connection):
            with pytest.raises(OutboxError, match=refusal):
                outbox.create_table(each)
        assert plain.execute("SELECT name FROM sqlite_schema WHERE name LIKE '%outbox%'").fetchall() == []
    engine.dispose()
