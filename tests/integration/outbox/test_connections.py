"""Each kind of connection creates the outbox, adds to it, rolls back, and is refused in autocommit mode."""

import sqlite3
import subprocess
import sys
from contextlib import closing

import asyncpg
import pytest
from psycopg2.extras import RealDictCursor
from sqlalchemy import create_engine

from calliope import Journal
from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed
from tests.integration.outbox.connections import ROOT, check_async_sqlalchemy, check_sqlalchemy, relayed, use

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.fixture(params=["sqlite", "postgres"])
def database(request, tmp_path):
    """The URL of a database, and an outbox for it."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/shop.db", Outbox(Placed)
    url = request.getfixturevalue("postgres_url").replace("postgresql://", "postgresql+psycopg2://")
    return url, Outbox(Placed, table=request.getfixturevalue("table"))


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
    await check_sqlalchemy(*database)


async def test_async_sqlalchemy(database):
    await check_async_sqlalchemy(*database)


DJANGO = """
import asyncio, sys
import django, psycopg2, pytest
from django.conf import settings
from django.db import InterfaceError, OperationalError, connection, transaction
from calliope import Journal
from calliope.domain import Outbox, OutboxError, in_thread
from calliope.domain.reacting.outages import is_outage
from tests.helpers.outboxes import Placed, numbers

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
