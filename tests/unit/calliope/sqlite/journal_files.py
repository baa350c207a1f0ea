"""Writes, inspects, copies and deletes the files of journals."""

import asyncio
import sqlite3
from contextlib import aclosing, closing
from pathlib import Path

import apsw

from calliope import Journal, UntypedEvent
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.sqlite import SqliteStore
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.testing.search_contract import backwards

EVENT = UntypedEvent("t", "x" * 500)


async def persist(journal: Journal, count: int = 1) -> None:
    await journal.event_stream("s", UntypedEvent).persist([EVENT] * count)


async def count_of(path: Path, *, after_adding: int = 0) -> int:
    async with Journal.open(path) as journal:
        if after_adding:
            await persist(journal, after_adding)
        return len(await journal.event_stream("s", UntypedEvent).query().run_collect())


def delete_all(path: Path) -> None:
    for file in path.parent.iterdir():
        file.unlink()


def copy_with_backup_api(source: Path, target: Path) -> None:
    with (
        closing(apsw.Connection(str(source))) as read,
        closing(apsw.Connection(str(target))) as written,
        written.backup("main", read, "main") as backup,
    ):
        backup.step()


async def opened(path: Path, *, read_only: bool = False) -> aclosing[SqliteStore]:
    return aclosing(await SqliteStore.open(path, read_only=read_only))


async def write(store: SqliteStore, streams: str, size: int = 10) -> list[StoredRecord]:
    """Append one event for each letter to the stream with this name."""
    requests = [append_of(name, name.encode() * size, tags=("red",)) for name in streams]
    return [record for (record,) in await asyncio.gather(*map(store.append, requests))]


def format_of(path: Path) -> int:
    with closing(sqlite3.connect(f"file:{path}?immutable=1", uri=True)) as connection:
        return connection.execute("PRAGMA user_version").fetchone()[0]


async def positions(store: SqliteStore, selection: Selection) -> list[int]:
    records = await everything(store, selection)
    assert await backwards(store, selection) == records[::-1]
    return [record.position for record in records]
