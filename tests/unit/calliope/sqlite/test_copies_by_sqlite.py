"""Journal files that other programs copied or changed: SQLite's own tools, and Litestream as far as it writes."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from calliope import CorruptJournalError, Journal, UntypedEvent
from calliope.stores.sqlite.files.page import PAGE_BYTES, is_sealed
from calliope.verification import verify_journal
from tests.helpers.other_program import other_program
from tests.unit.calliope.sqlite.copies import COPYING, LITESTREAM, litestream

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def persist(journal: Journal, count: int) -> None:
    for number in range(count):
        events = [UntypedEvent("t", {"note": "x" * 700})] * 3
        await journal.event_stream(f"s-{number % 3}", UntypedEvent).persist(events, tags={"tag"})


async def positions(path: Path) -> list[int]:
    async with Journal.open(path) as journal:
        return [record.position for record in await journal.records(event_type=UntypedEvent).run_collect()]


def pages_without_checksum(path: Path) -> list[int]:
    data = path.read_bytes()
    pages = (data[start : start + PAGE_BYTES] for start in range(0, len(data), PAGE_BYTES))
    return [number for number, page in enumerate(pages, 1) if not is_sealed(page, number)]


@pytest.fixture
async def journal(tmp_path: Path, anyio_backend: str) -> Path:
    """A closed journal with ten requests."""
    async with Journal.open(tmp_path / "shop.db") as journal:
        await persist(journal, 10)
    return tmp_path / "shop.db"


@pytest.mark.slow
@COPYING
async def test_a_copy_of_an_open_journal_is_a_journal(
    journal: Path, tmp_path: Path, copy: Callable[[Path, Path], None]
):
    target = tmp_path / "copy.db"
    async with Journal.open(journal) as opened:
        await persist(opened, 10)
        copy(journal, target)
        await persist(opened, 10)
    assert verify_journal(target).damages == []
    assert await positions(target) == list(range(1, 61))
    async with Journal.open(target) as opened:
        await persist(opened, 1)
    assert len(await positions(target)) == 63
    assert pages_without_checksum(target) == []
    assert await positions(journal) == list(range(1, 91)), "the original goes on"
    assert verify_journal(journal).damages == []


@pytest.mark.slow
@COPYING
@pytest.mark.parametrize("ends", ["closed", "killed"])
async def test_an_older_copy_can_replace_a_journal_that_was_written_since(
    journal: Path, tmp_path: Path, copy: Callable[[Path, Path], None], ends: str
):
    """The high-water mark next to the copy names events that the copy never had."""
    target = tmp_path / "copy.db"
    async with Journal.open(journal) as opened:
        copy(journal, target)
        await persist(opened, 5)
        if ends == "killed":
            shutil.copyfile(f"{journal}-mark", tmp_path / "mark")
    if ends == "killed":
        shutil.copyfile(tmp_path / "mark", f"{journal}-mark")
    target.replace(journal)
    assert verify_journal(journal).damages == []
    assert await positions(journal) == list(range(1, 31))
    assert await positions(journal) == list(range(1, 31)), "the second time, too"


@COPYING
async def test_a_damaged_copy_is_refused(journal: Path, tmp_path: Path, copy: Callable[[Path, Path], None]):
    target = tmp_path / "copy.db"
    copy(journal, target)
    data = bytearray(target.read_bytes())
    data[data.rindex(b"x" * 100)] ^= 1
    target.write_bytes(data)
    with pytest.raises(CorruptJournalError, match=r"copy\.db was written by another program and is damaged: position"):
        await positions(target)
    assert target.read_bytes() == data, "what is left is evidence"


@pytest.mark.slow
async def test_a_lost_log_is_missed_though_litestream_wrote_to_the_journal(journal: Path, tmp_path: Path):
    """An older copy looks similar, but it replaces the file."""
    (tmp_path / "killed").mkdir()
    async with Journal.open(journal) as opened:
        litestream(journal, tmp_path / "copy.db")
        await persist(opened, 5)
        for suffix in ("", "-mark"):
            shutil.copyfile(f"{journal}{suffix}", tmp_path / "killed" / f"shop.db{suffix}")
    with pytest.raises(CorruptJournalError, match="ends at position 30, but 45 was acknowledged"):
        await positions(tmp_path / "killed" / "shop.db")


@pytest.mark.slow
async def test_a_journal_works_while_litestream_checkpoints_it(journal: Path):
    async with Journal.open(journal) as opened:
        with other_program(journal) as other:
            for _ in range(5):
                other.execute(LITESTREAM).fetchall()
                other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                await persist(opened, 10)
                other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                records = await opened.records(event_type=UntypedEvent).run_collect()
            assert len(records) == 180
            assert len(await opened.records(tags="tag", event_type=UntypedEvent).run_collect()) == 180
    assert verify_journal(journal).damages == []
    assert len(await positions(journal)) == 180


async def leave_free_pages(path: Path) -> None:
    async with Journal.open(path) as journal:
        for number in range(3):
            await journal.snapshots.save_snapshot("s-0", "x" * 50_000, sequence_number=number + 1)
        await journal.snapshots.delete_snapshots("s-0", keep=1)


@pytest.mark.slow
async def test_a_journal_still_works_after_litestream_used_free_pages_for_its_tables(journal: Path):
    await leave_free_pages(journal)
    async with Journal.open(journal) as opened:
        assert await opened.event_stream("s-0", UntypedEvent).version() == 12
        with other_program(journal) as other:
            other.execute(LITESTREAM).fetchall()
            other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        await persist(opened, 60)
    assert await positions(journal) == list(range(1, 211))
    assert verify_journal(journal).damages == []


@pytest.mark.slow
async def test_a_journal_opens_while_litestream_reads_it(journal: Path):
    """Litestream's read transaction prevents SQLite from reusing the log."""
    await leave_free_pages(journal)
    with other_program(journal) as other:
        other.execute(LITESTREAM).fetchall()
        other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        other.execute("BEGIN")
        other.execute("SELECT count(*) FROM _litestream_seq").fetchall()
        async with Journal.open(journal) as opened:
            await persist(opened, 60)
        assert await positions(journal) == list(range(1, 211))
        other.execute("COMMIT")
    assert await positions(journal) == list(range(1, 211))
    assert verify_journal(journal).damages == []
