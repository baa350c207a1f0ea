"""The write-ahead log stays short although other connections keep it from restarting by itself."""

import os
import sqlite3
from contextlib import aclosing, closing
from dataclasses import dataclass

import apsw
import pytest

from calliope import Journal
from calliope.domain import Projection, SqlView
from calliope.personal import KeyFile
from calliope.stores.sqlite import SqliteStore, connection, log_limit
from calliope.stores.sqlite.files.page import PAGE_BYTES
from calliope.testing.requests import append_of
from tests.helpers.other_program import other_program

pytestmark = pytest.mark.anyio

PASSIVE = apsw.SQLITE_CHECKPOINT_PASSIVE
PAGES = 40
LIMIT_BYTES = 2 * PAGES * PAGE_BYTES


@dataclass
class Added:
    pass


class Overtaken:
    """A connection whose checkpoints without the write lock never reach the end of the log, as beside busy writers."""

    def __init__(self, database):
        self._database = database

    def __getattr__(self, name):
        return getattr(self._database, name)

    def wal_checkpoint(self, mode):
        return self._database.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP if mode == PASSIVE else mode)


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "CHECKPOINT_PAGES", PAGES)
    monkeypatch.setattr(log_limit, "LOG_BYTES_MAX", LIMIT_BYTES)
    return tmp_path / "shop.db"


@pytest.fixture
def restarts(monkeypatch):
    """The sizes at which a connection has tried to restart its log."""
    sizes, restart = [], log_limit.LogLimit.restart

    def noting(self, database, size, mode):
        sizes.append(size)
        restart(self, database, size, mode)

    monkeypatch.setattr(log_limit.LogLimit, "restart", noting)
    return sizes


def log_bytes(path):
    return os.path.getsize(f"{path}-wal")


async def test_a_journal_whose_log_grows_during_each_usual_checkpoint(path, monkeypatch):
    checkpoint = connection.WritingConnection._checkpoint
    monkeypatch.setattr(connection.WritingConnection, "_checkpoint", lambda self, own: checkpoint(self, Overtaken(own)))
    async with aclosing(await SqliteStore.open(path, durability="relaxed")) as store:
        for _ in range(200):
            await store.append(append_of("a"))
        assert LIMIT_BYTES < log_bytes(path) < 1.5 * LIMIT_BYTES


@pytest.mark.slow
async def test_a_journal_whose_writers_each_commit_only_once(path):
    async with aclosing(await SqliteStore.open(path, durability="relaxed")):
        for _ in range(50):
            async with aclosing(await SqliteStore.open(path, durability="relaxed")) as job:
                await job.append(append_of("a"))
        assert log_bytes(path) < LIMIT_BYTES


async def test_a_lone_writer_never_needs_the_lock_for_a_checkpoint(path, restarts):
    async with aclosing(await SqliteStore.open(path, durability="relaxed")) as store:
        for _ in range(200):
            await store.append(append_of("a"))
    assert restarts == []


@pytest.mark.slow
async def test_a_long_reader_costs_few_waits_and_the_log_shrinks_after_it(path, restarts, monkeypatch):
    monkeypatch.setattr(log_limit, "READERS_MILLISECONDS", 1)
    async with aclosing(await SqliteStore.open(path, durability="relaxed")) as store:
        await store.append(append_of("a"))
        with other_program(path) as reader:
            reader.execute("BEGIN; SELECT * FROM meta").fetchall()
            for _ in range(300):
                await store.append(append_of("a"))
            assert log_bytes(path) > 4 * LIMIT_BYTES
        assert 0 < len(restarts) < 20
        for _ in range(3):
            await store.append(append_of("a"))
        assert log_bytes(path) <= 2 * LIMIT_BYTES


def test_a_key_file(path):
    with KeyFile(path) as keys:  # SQLite's own checkpoint comes only far beyond the limit of this test
        for number in range(100):
            keys.keys_of([f"person-{number}"])
            assert log_bytes(path) < 1.5 * LIMIT_BYTES
        assert len(keys.subjects()) == 100


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_a_view(path):
    async with Journal.open("memory://") as journal, SqlView(path, "CREATE TABLE IF NOT EXISTS scan (page)") as view:
        scans = Projection("scans", journal, view)

        @scans.on(Added)
        def added(_record, rows):
            rows.write("INSERT INTO scan VALUES (zeroblob(50000))")

        for _ in range(30):
            await journal.event_stream("a", Added).persist(Added())
            await scans.catch_up()
            assert log_bytes(path) < 1.5 * LIMIT_BYTES


@pytest.mark.slow
def test_a_commit_beside_a_long_reader_succeeds_and_leaves_the_settings_as_they_were(path, restarts):
    limit = log_limit.LogLimit()
    with closing(sqlite3.connect(path, timeout=7)) as writer, closing(sqlite3.connect(path)) as reader:
        writer.executescript("PRAGMA journal_mode = WAL; CREATE TABLE scan (page)")
        reader.execute("BEGIN").execute("SELECT * FROM scan").fetchall()
        for size in (2 * LIMIT_BYTES, 1, 1, 1):
            writer.execute("INSERT INTO scan VALUES (zeroblob(?))", (size,))
            limit.commit(writer, f"{path}-wal", writer.commit)
        assert len(restarts) == 1
        assert writer.execute("SELECT count(*) FROM scan").fetchone() == (4,)
        settings = [writer.execute(f"PRAGMA {name}").fetchone()[0] for name in ("busy_timeout", "wal_autocheckpoint")]
        assert settings == [7000, 1000]
