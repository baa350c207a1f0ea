"""A journal that was saved as SQL text, and one that was deleted to start again."""

import sqlite3
from contextlib import closing

import pytest

from calliope import Journal, UntypedEvent
from calliope.errors import CorruptJournalError, JournalFormatError
from tests.integration.journals import long_versions_workload

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

EVENT = UntypedEvent("sold", {"product": "tea"})


async def add(path):
    async with Journal.open(path) as journal:
        await (stream := journal.event_stream("till", UntypedEvent)).persist(EVENT)
        return len(await stream.query().run_collect())


def dump_of(path):
    with closing(sqlite3.connect(path)) as connection:
        return "\n".join(connection.iterdump())


def load(path, dump):
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(dump)
    return path


@pytest.mark.parametrize("has_removals", [False, True])
async def test_a_dump_opens_for_writing_and_then_for_reading(tmp_path, has_removals):
    async with Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("old", UntypedEvent).persist(EVENT)
        if has_removals:
            await journal.delete_stream("old")
    await add(tmp_path / "shop.db")
    restored = load(tmp_path / "restored.db", dump_of(tmp_path / "shop.db"))
    with pytest.raises(JournalFormatError, match=r"SQL dump.*once for writing"):
        async with Journal.open(restored, read_only=True):
            pass
    assert [await add(restored), await add(restored)] == [2, 3]
    async with Journal.open(restored, read_only=True) as journal:
        assert await journal.event_stream("till", UntypedEvent).version() == 3


async def test_a_dump_keeps_long_versions_and_their_format(tmp_path):
    async with Journal.open(tmp_path / "shop.db") as journal:
        done = [await long_versions_workload.persist(journal, 0, 0, 0)]
    restored = load(tmp_path / "restored.db", dump_of(tmp_path / "shop.db"))
    async with Journal.open(restored) as journal:
        done += [await long_versions_workload.persist(journal, 0, 0, request) for request in range(1, 8)]
        await long_versions_workload.check(journal, done)
    with closing(sqlite3.connect(restored)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (5,)


async def test_a_dump_can_replace_its_newer_journal(tmp_path):
    await add(path := tmp_path / "shop.db")
    dump = dump_of(path)
    await add(path)
    path.unlink()
    assert await add(load(path, dump)) == 2


async def test_a_damaged_dump_is_refused_each_time(tmp_path):
    await add(tmp_path / "shop.db")
    restored = load(tmp_path / "restored.db", dump_of(tmp_path / "shop.db").replace(b"tea".hex(), b"tee".hex()))
    for _ in range(2):
        with pytest.raises(CorruptJournalError, match="position 1"):
            await add(restored)


async def test_a_deleted_journal_is_not_called_damaged(tmp_path):
    await add(path := tmp_path / "book.db")
    path.unlink()
    with pytest.raises(CorruptJournalError, match=r"To start a new journal, delete book\.db-mark") as raised:
        await add(path)
    assert "is damaged" not in str(raised.value)
    (tmp_path / "book.db-mark").unlink()
    assert await add(path) == 1
