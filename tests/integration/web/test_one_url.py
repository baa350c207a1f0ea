"""One URL serves a journal and its views, and the SQL of the manual runs on SQLite and on PostgreSQL."""

import re
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal, JournalFormatError
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from tests.helpers.postgres import new_schema

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

DOCS = Path(__file__).parents[3] / "docs"
TABLE = "CREATE TABLE IF NOT EXISTS number (n INTEGER)"


@dataclass
class Counted:
    n: int


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path):
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/shop.db"
    server, views = request.getfixturevalue("postgres_url"), new_schema()
    with psycopg.connect(server) as connection:
        connection.execute(f"CREATE SCHEMA {views}".encode())
    return f"{server}{'&' if '?' in server else '?'}schema={new_schema()}&options=-csearch_path%3D{views}"


async def test_a_view_and_its_rebuild_leave_the_journal_of_their_url_whole(url):
    async with Journal.open(url) as journal, SqlView(url, TABLE) as view:
        numbers = Projection("numbers", journal, view)
        numbers.on(Counted)(lambda record, rows: rows.write("INSERT INTO number VALUES (:n)", n=record.data.n))
        async with numbers.running():
            for n in range(200):
                reply = await journal.event_stream("counted", Counted).persist(Counted(n))
            await numbers.wait_for(reply.position, timeout=60)
        await numbers.rebuild()
    async with SqlView(url, TABLE) as view, Journal.open(url) as journal:
        assert await view.fetch("SELECT count(*) FROM number") == [(200,)]
        assert len(await journal.event_stream("counted", Counted).query().run_collect()) == 200


@pytest.mark.parametrize("scheme", ["sqlite", "sqlite+aiosqlite", "sqlite+pysqlite"])
async def test_a_view_takes_the_sqlite_url_of_the_application(tmp_path, scheme):
    async with SqlView(f"{scheme}:///{tmp_path}/shop.db", TABLE) as view:
        assert view.path == tmp_path / "shop.db"


async def test_a_view_refuses_a_sqlite_url_with_options_of_its_driver(tmp_path):
    with pytest.raises(ValueError, match="not the path of a SQLite file"):
        SqlView(f"sqlite+aiosqlite:///{tmp_path}/shop.db?timeout=30", TABLE)


async def test_a_view_never_shares_the_file_of_a_journal(tmp_path):
    (tmp_path / "link.db").symlink_to("shop.db")
    async with Journal.open(tmp_path / "shop.db"), SqlView(tmp_path / "link.db", TABLE) as view:
        assert view.path == tmp_path / "shop.db-views"
        with pytest.raises(ValueError, match="would damage the journal"):
            await SqlView(create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/shop.db"), TABLE).__aenter__()
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        assert connection.execute("SELECT name FROM sqlite_schema WHERE name = 'number'").fetchall() == []
    async with Journal.open("memory://", keys=tmp_path / "keys.db"), SqlView(tmp_path / "keys.db", TABLE) as view:
        assert view.path == tmp_path / "keys.db-views"
    async with SqlView(tmp_path / "first.db", TABLE):
        with pytest.raises(JournalFormatError):
            await Journal.open(tmp_path / "first.db").__aenter__()


async def test_the_sql_of_the_manual_runs(url):
    ran = 0
    for page in sorted(page for page in DOCS.rglob("*.md") if "SqlView(" in page.read_text()):
        for statement in re.findall(r'"((?:CREATE TABLE IF NOT EXISTS|INSERT INTO) .*?)"', page.read_text()):
            async with SqlView(url) as view, view.reading() as connection:
                if statement.startswith("CREATE"):
                    await connection.exec_driver_sql(f"DROP TABLE IF EXISTS {statement.split()[5]}")
                for _ in range(1 + ("ON CONFLICT" in statement)):
                    await connection.exec_driver_sql(re.sub(r":\w+|\{.*?\}", "'1'", statement))
            ran += 1
    assert ran >= 8
