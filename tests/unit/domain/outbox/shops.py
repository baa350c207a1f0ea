"""Shops with an outbox in a given file, and a relay that is interrupted."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from calliope.domain import Outbox
from calliope.errors import StorageError
from tests.helpers.outboxes import Placed

TABLE = "CREATE TABLE IF NOT EXISTS t (n)"


def database_with(path: Path, number: int, mode: str = "DELETE") -> Path:
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(f"PRAGMA journal_mode={mode}; {TABLE}; INSERT INTO t VALUES ({number})")
    return path


def shop_at(path: Path, number: int = 1) -> Path:
    with closing(sqlite3.connect(database_with(path, number, "WAL"))) as connection, connection:
        Outbox(Placed).create_table(connection)
    return path


def add_with(connection: sqlite3.Connection) -> None:
    with connection:
        Outbox(Placed).add(connection, "order", Placed(1))


async def interrupted(shop, journal, *, is_stored):
    """Let a relay fail at its first append, before or after the journal has the event."""
    append = journal.store.append_jointly

    async def fail(request):
        if is_stored:
            await append(request)
        raise StorageError("the connection was lost")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(journal.store, "append_jointly", fail)
        with pytest.raises(StorageError):
            await shop.relay(journal).catch_up()
