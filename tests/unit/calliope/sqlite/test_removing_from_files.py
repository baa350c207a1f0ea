"""Removing events from a journal file: its format, its size, its bytes, and the difference from damage."""
# ruff: noqa: ASYNC240 - no other task waits while a test reads a file

import asyncio
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from calliope.errors import CorruptJournalError, CorruptRecordError, EventsRemovedError, ReadOnlyJournalError
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import Selection
from calliope.stores.sqlite import writer
from calliope.stores.sqlite.removal import gaps, steps
from calliope.stores.sqlite.search import blocks
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.other_program import other_program
from tests.unit.calliope.sqlite.copies import COPYING, LITESTREAM
from tests.unit.calliope.sqlite.damaged_journals import damages_of, execute, flip
from tests.unit.calliope.sqlite.journal_files import format_of, opened, write

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LEFT = Selection(skip_removed=True)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "journal.db"


async def test_a_journal_keeps_format_2_until_an_event_is_removed(path: Path):
    async with await opened(path) as store:
        await write(store, "aab")
        assert await store.remove_events("b", through=1) == 0
        assert not await store.delete_stream("b")
        assert await store.delete_stream("unknown")
    assert format_of(path) == 2
    async with await opened(path, read_only=True) as store:
        with pytest.raises(ReadOnlyJournalError):
            await store.remove_events("a", through=1)
        assert len(await everything(store)) == 3
    async with await opened(path) as store:
        await store.remove_events("a", through=1)
        assert format_of(path) == 3, "older releases must see it without the write-ahead log"


@pytest.mark.slow
async def test_a_journal_that_keeps_a_fixed_number_of_days_stops_growing(path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(writer, "RECENT_ROWS_MAX", 50)
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 100)
    sizes = []
    for month in range(4):
        async with await opened(path) as store:
            for day in range(30 * month, 30 * month + 30):
                names = ["a", "b", f"day-{day}"] * 10
                requests = [append_of(name, tags=(name,), event_id=f"{day:03}-{n}") for n, name in enumerate(names)]
                await asyncio.gather(*map(store.append, requests))
                removals = [store.remove_events(name, through=max(0, day - 29) * 10) for name in "ab"]
                await asyncio.gather(*removals, store.delete_stream(f"day-{day - 30}"))
        sizes.append(path.stat().st_size)
    assert sizes[3] <= sizes[1] * 1.05
    with closing(sqlite3.connect(path)) as connection:
        assert connection.execute("SELECT first, last FROM removed_range").fetchall() == [(1, 90 * 30)]
        assert connection.execute("SELECT min(block), count(*) FROM event_block WHERE block >= 0").fetchone() == (27, 9)
    assert damages_of(path) == []


@pytest.mark.slow
@pytest.mark.parametrize("size", [30, 700, 9_000])
async def test_removed_payloads_are_overwritten(path: Path, size: int):
    async with await opened(path) as store:
        await write(store, "".join(Random(size).choices("abcd", k=600)) + "d", size)
    for name in "abc":
        assert name.encode() * 12 in path.read_bytes()
        async with await opened(path) as store:
            assert await store.delete_stream(name)
        assert path.read_bytes().count(name.encode() * 12) == 0
    assert damages_of(path) == []


async def test_requests_of_one_commit_take_effect_in_their_order(path: Path):
    async with await opened(path) as store:
        *_, other, is_deleted, again = await asyncio.gather(
            store.append(append_of("a", b"1", event_id="id", tags=("red",))),
            store.append(append_of("b")),
            store.delete_stream("a"),
            store.append(append_of("a", b"2", event_id="id", expected_version=0)),
        )
        assert is_deleted
        assert await everything(store) == other + again
    assert damages_of(path) == []


async def test_another_process_learns_of_a_deletion_that_no_event_follows(path: Path):
    async with await opened(path) as one, await opened(path) as two:
        await write(two, "aab")
        assert await one.delete_stream("a")
        assert (await write(two, "a"))[0].sequence_number == 1
    assert damages_of(path) == []


async def test_live_readers_of_another_process_do_not_skip_removed_events(path: Path):
    async with await opened(path) as one, await opened(path) as two:
        await write(one, "baab")
        await one.remove_events("a", through=1)
        await write(two, "c")
        assert not two.tail.covers(1), "they must ask the store, which raises the error"


@pytest.mark.parametrize("few", [0, 256])
async def test_a_reader_that_a_removal_overtakes_gets_an_error(path: Path, monkeypatch: pytest.MonkeyPatch, few: int):
    monkeypatch.setattr(gaps, "FEW_STREAMS", few)
    async with await opened(path) as store:
        await write(store, "aaabb")
        await store.remove_events("b", through=1)
        page = await store.read_all(Selection(prefix="a"), after=0, limit=1)
        await store.remove_events("a", through=2)
        with pytest.raises(EventsRemovedError, match="1 to 2 of stream 'a'"):
            await store.read_all(Selection(prefix="a"), after=page.through, limit=1)


async def test_others_write_and_read_between_the_steps_of_a_deletion(path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(steps, "STEP_EVENTS", 2)
    async with await opened(path) as store:
        await write(store, "a" * 20 + "b")
        deleting = asyncio.create_task(store.delete_stream("a"))
        await write(store, "b")
        deleting.cancel()
        await write(store, "b")
        assert 3 < len(await everything(store)) < 23
        assert await store.delete_stream("a")
        assert len(await everything(store)) == 3


@pytest.mark.parametrize("number", [-1, 2**63 - 1])
async def test_an_impossible_start_is_refused(path: Path, number: int):
    async with await opened(path) as store:
        with pytest.raises(ValueError, match=f"starts_after must be from 0 to .*, not {number}"):
            await store.append(AppendRequest("a", "plain", append_of("a").events, 0, starts_after=number))
        assert await store.stream("a") is None


@pytest.fixture
async def shortened(path: Path, anyio_backend: str) -> Path:
    """A closed journal without the positions 2 and 3, which were the first events of "a"."""
    async with await opened(path) as store:
        await write(store, "baaaaab")
        await store.remove_events("a", through=2)
    assert damages_of(path) == []
    return path


async def test_a_row_that_sql_deleted_next_to_removed_ones_is_damage(shortened: Path):
    execute(shortened, "DELETE FROM event WHERE position = 4")
    async with await opened(shortened) as store:
        for attempt in (everything(store, LEFT), store.read_stream("a", after=2, limit=9), store.delete_stream("a")):
            with pytest.raises(CorruptRecordError, match="missing"):
                await attempt
    assert "positions 2 to 4: missing" in damages_of(shortened)


@pytest.mark.parametrize(
    ("statement", "finding"),
    [
        ("DELETE FROM removed_range", "positions 2 to 3: missing"),
        ("UPDATE removed_range SET first = 1", "positions 1 to 3: recorded as removed"),
        ("UPDATE removed_range SET last = 4", "positions 2 to 4: recorded as removed"),
        ("DELETE FROM stream_start", "it has 3 events, but the last one has number 5"),
        ("UPDATE stream_start SET removed_through = 3", "should start after number 3"),
        ("UPDATE stream_start SET position = 4", "and position 4"),
        ("INSERT INTO stream_start VALUES (9, 1, 1)", "stream 'number 9'"),
    ],
)
async def test_a_wrong_record_of_removals_is_damage(shortened: Path, statement: str, finding: str):
    execute(shortened, statement)
    assert finding in "\n".join(damages_of(shortened))


async def test_the_mark_notices_a_lost_removal(shortened: Path):
    before = shortened.read_bytes()
    async with await opened(shortened) as store:
        await store.delete_stream("a")
    shortened.write_bytes(before)
    with pytest.raises(CorruptJournalError, match="1 writes other than events, but 2 were acknowledged"):
        await opened(shortened)


@pytest.mark.slow
@COPYING
async def test_a_copy_by_another_program_keeps_its_removals(shortened: Path, copy: Callable[[Path, Path], None]):
    target = shortened.with_name("copy.db")
    async with await opened(shortened) as store:
        left = await everything(store, LEFT)
        copy(shortened, target)
        assert await everything(store, LEFT) == left
    for read_only in (True, False, False):
        async with await opened(target, read_only=read_only) as store:
            assert await everything(store, LEFT) == left
    assert (format_of(target), damages_of(target), damages_of(shortened)) == (3, [], [])


@pytest.mark.parametrize("size", [700, 5_000])
async def test_overwritten_pages_that_another_program_checkpoints_are_not_damage(path: Path, size: int):
    async with await opened(path) as store:
        with other_program(path) as other:
            for number in range(1, 8):
                await write(store, "aab", size)
                await store.remove_events("a", through=number)
                other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                assert len(await everything(store, LEFT)) == 2 * number
    assert damages_of(path) == []


@pytest.mark.slow
async def test_another_program_may_add_tables_to_a_list_of_several_pages(shortened: Path):
    async with await opened(shortened) as store:
        with other_program(shortened) as other:
            other.execute(LITESTREAM + "PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        assert len(await everything(store, LEFT)) == 5
        await write(store, "c", 9_000)  # the first page gets a checksum again, the rest of the list does not
    assert damages_of(shortened) == []
    async with await opened(shortened) as store:
        assert len(await everything(store, LEFT)) == 6


async def test_damage_in_a_later_page_of_the_list_of_tables_is_reported(shortened: Path):
    flip(shortened, shortened.read_bytes().rindex(b"removed_through INTEGER"))
    assert "does not match its checksum" in damages_of(shortened)[0]
    with pytest.raises(CorruptJournalError):
        await opened(shortened)
