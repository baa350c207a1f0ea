"""An outbox or a view whose SQLite file is deleted or replaced says so, and damages no replacement."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import StorageError
from calliope.domain import Outbox, OutboxError
from calliope.domain.outbox.database import Database, connector
from calliope.domain.sql_view import SqlView
from tests.outboxes import Placed

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
]

TABLE = "CREATE TABLE IF NOT EXISTS t (n)"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


def database_with(path: Path, number: int, mode: str = "DELETE") -> Path:
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(f"PRAGMA journal_mode={mode}; {TABLE}; INSERT INTO t VALUES ({number})")
    return path


async def test_a_relay_reports_a_replaced_file_and_then_uses_the_new_one(tmp_path):
    path = database_with(tmp_path / "shop.db", 1)
    with closing(Database(connector(path))) as database:
        assert await database.execute("SELECT n FROM t") == [(1,)]
        database_with(tmp_path / "new.db", 2).replace(path)
        with pytest.raises(StorageError, match=r"shop\.db was replaced"):
            await database.execute("SELECT n FROM t")
        assert await database.execute("SELECT n FROM t") == [(2,)]


async def test_a_relay_does_not_apply_the_old_log_to_a_replacement(tmp_path):
    path = database_with(tmp_path / "shop.db", 1, "WAL")
    with closing(Database(connector(path))) as database:
        await database.execute("UPDATE t SET n = 3")
        database_with(tmp_path / "new.db", 2, "WAL").replace(path)
        for _ in range(2):
            with pytest.raises(StorageError, match=r"shop\.db-wal"):
                await database.execute("SELECT n FROM t")
        for end in ("-wal", "-shm"):
            path.with_name(path.name + end).unlink()
        with pytest.raises(StorageError):
            await database.execute("SELECT n FROM t")
        assert await database.execute("SELECT n FROM t") == [(2,)]


def test_no_event_is_added_to_a_deleted_database(tmp_path):
    outbox, path = Outbox(Placed), database_with(tmp_path / "shop.db", 1, "WAL")
    with closing(sqlite3.connect(path)) as connection:
        outbox.create_table(connection)
        connection.commit()
        path.unlink()
        with pytest.raises(OutboxError, match=r"shop\.db was deleted or moved"):
            outbox.add(connection, "order", Placed(1))


async def advance(view: SqlView, offset: int, meanwhile=lambda: None) -> None:
    async with view.transaction("p", offset) as batch:
        batch.reached = offset + 1
        meanwhile()


@pytest.mark.parametrize("lost", ["view.db*", "view.db-wal"])
async def test_a_view_in_a_deleted_file_takes_no_batch_and_creates_no_file(tmp_path, lost):
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        await advance(view, 0)
        for file in tmp_path.glob(lost):
            file.unlink()
        with pytest.raises(StorageError, match="nothing was written"):
            await advance(view, 1)
    assert not list(tmp_path.glob(lost))


async def test_a_view_in_a_deleted_file_opens_no_further_connection(tmp_path):
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        (tmp_path / "view.db").unlink()
        with pytest.raises(StorageError, match=r"view\.db was deleted"):
            await view.offset("p")
    assert not (tmp_path / "view.db").exists()


async def test_a_batch_during_which_the_file_of_an_engine_is_replaced_does_not_count(tmp_path):
    path = database_with(tmp_path / "view.db", 1, "WAL")
    engine = create_async_engine(f"sqlite+aiosqlite:///{path}")
    async with SqlView(engine, TABLE) as view:
        with pytest.raises(StorageError, match="does not count as stored"):
            await advance(view, 0, lambda: database_with(tmp_path / "new.db", 2).replace(path))
    await engine.dispose()
