"""Opening a journal file: next to files of others, by another name, after kills, and after its log was lost."""

import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import apsw
import pytest

from calliope import CorruptJournalError, Journal, JournalFormatError, StorageError, UntypedEvent
from calliope.stores.sqlite import Durability, opening
from calliope.stores.sqlite.connection import close_quietly, connected
from calliope.stores.sqlite.files.page_checksums import VFS_NAME
from calliope.verification import verify_journal

pytestmark = pytest.mark.anyio

EVENT = UntypedEvent("t", {"note": "x" * 100})


async def persist(path: Path, count: int, durability: Durability = "full") -> None:
    async with Journal.open(path, durability=durability) as journal:
        for _ in range(count):
            await journal.event_stream("s", UntypedEvent).persist(EVENT)


async def count_of(path: Path) -> int:
    async with Journal.open(path) as journal:
        return len(await journal.event_stream("s", UntypedEvent).query().run_collect())


async def killed(path: Path, count: int, durability: Durability = "full") -> None:
    """Add further events to a journal, and leave its files as if the process had been killed."""
    folder = path.parent / "of the killed"
    folder.mkdir()
    for file in path.parent.glob(f"{path.name}*"):
        shutil.copy(file, folder / file.name)
    async with Journal.open(folder / path.name, durability=durability) as journal:
        for _ in range(count):
            await journal.event_stream("s", UntypedEvent).persist(EVENT)
        for file in folder.iterdir():
            shutil.copy(file, path.parent / file.name)
    shutil.rmtree(folder)


def beside(path: Path, suffix: str) -> Path:
    return path.with_name(f"{path.name}{suffix}")


def contents(folder: Path) -> dict[str, bytes]:
    """Return the files of a folder, except empty ones and the index of a log, which can be created again."""
    files = [file for file in folder.iterdir() if file.is_file() and not file.name.endswith("-shm")]
    return {file.name: file.read_bytes() for file in files if file.stat().st_size}


async def refused(opening: Callable[[], Awaitable[object]], path: Path, complaint: str) -> None:
    before = contents(path.parent)
    with pytest.raises(CorruptJournalError, match=complaint) as raised:
        await opening()
    assert str(path) in str(raised.value)
    assert contents(path.parent) == before, "what is left is evidence"


class TestWhatAnotherFileLeft:
    @pytest.mark.parametrize("main", ["missing", "empty"])
    @pytest.mark.parametrize("suffix", ["-wal", "-mark"])
    async def test_a_log_or_a_mark_without_its_journal_is_refused(self, tmp_path: Path, suffix: str, main: str):
        """The journal was lost or deleted. A new one would destroy the data in its log, or hide the loss."""
        path = tmp_path / "j.db"
        await killed(path, 3)
        left = beside(path, suffix).read_bytes()
        for part in ("", "-wal", "-shm", "-mark"):
            beside(path, part).unlink()
        beside(path, suffix).write_bytes(left)
        if main == "empty":
            path.touch()
        await refused(lambda: count_of(path), path, f"{suffix} was left by a journal that no longer exists")
        beside(path, suffix).unlink()
        assert await count_of(path) == 0

    async def test_a_leftover_wal_index_alone_is_ignored(self, tmp_path: Path):
        path = tmp_path / "j.db"
        await killed(path, 3)
        for suffix in ("", "-wal", "-mark"):
            beside(path, suffix).unlink()
        await persist(path, 2)
        assert await count_of(path) == 2

    async def test_a_log_with_the_mark_of_another_journal_is_refused(self, tmp_path: Path):
        """SQLite would write the pages of one journal over those of the other."""
        (tmp_path / "other").mkdir()
        path, other = tmp_path / "j.db", tmp_path / "other" / "j.db"
        await persist(path, 5)
        await killed(other, 3)
        for suffix in ("-wal", "-shm", "-mark"):
            shutil.copy(beside(other, suffix), beside(path, suffix))
        await refused(lambda: count_of(path), path, "-wal seems to belong to another journal, as j.db-mark does")
        for suffix in ("-wal", "-shm"):
            beside(path, suffix).unlink()
        assert await count_of(path) == 5, "a mark alone is only out of date"


class TestAnotherName:
    async def test_a_link_and_its_target_are_one_journal(self, tmp_path: Path):
        (tmp_path / "real").mkdir()
        target, link = tmp_path / "real" / "j.db", tmp_path / "link.db"
        await persist(target, 1)
        link.symlink_to(target)
        async with Journal.open(target) as one, Journal.open(link) as other:
            for number in range(2, 8):
                writer, reader = (one, other) if number % 2 else (other, one)
                reply = await writer.event_stream("s", UntypedEvent).persist(EVENT, expected_version=number - 1)
                assert reply.sequence_number == number
                assert await reader.event_stream("s", UntypedEvent).version() == number
            assert verify_journal(link).event_count == 7
        assert list(contents(tmp_path)) == ["link.db"], "what belongs to it stands beside the file"
        assert verify_journal(link) == verify_journal(target)

    async def test_lost_events_are_detected_even_if_the_journal_is_opened_by_another_name(self, tmp_path: Path):
        (tmp_path / "real").mkdir()
        target, link = tmp_path / "real" / "j.db", tmp_path / "link.db"
        await persist(target, 1)
        link.symlink_to(target)
        await persist(link, 3)
        await killed(target, 3)
        beside(target, "-wal").unlink()
        for path in (link, target):
            await refused(lambda path=path: count_of(path), target, "ends at position 4, but 7 was acknowledged")
            assert not verify_journal(path).is_whole

    async def test_a_hard_link_is_refused_for_writing_and_the_first_name_is_not(self, tmp_path: Path):
        first, second = tmp_path / "j.db", tmp_path / "second.db"
        await persist(first, 1)
        second.hardlink_to(first)
        before = contents(tmp_path)
        with pytest.raises(JournalFormatError, match=r"second\.db is one of 2 hard links"):
            await persist(second, 1)
        assert contents(tmp_path) == before
        await persist(first, 1)
        assert await count_of(first) == 2

    async def test_a_backup_that_shares_its_file_with_another_backup_can_be_read(self, tmp_path: Path):
        await persist(tmp_path / "j.db", 2)
        shutil.copy(tmp_path / "j.db", tmp_path / "monday.db")
        (tmp_path / "tuesday.db").hardlink_to(tmp_path / "monday.db")
        async with Journal.open(tmp_path / "tuesday.db", read_only=True) as journal:
            assert await journal.head() == 2


async def test_a_failure_to_open_does_not_speak_of_a_request(tmp_path: Path):
    with pytest.raises(StorageError, match=r"^the journal cannot be opened \(.*\); no event was written$"):
        await persist(tmp_path / ("x" * 300), 1)


class TestAfterAKill:
    @pytest.mark.slow
    @pytest.mark.parametrize("first", ["full", "relaxed"])
    @pytest.mark.parametrize("second", ["full", "relaxed"])
    async def test_all_events_are_stored_at_every_durability_level(
        self, tmp_path: Path, first: Durability, second: Durability
    ):
        path = tmp_path / "j.db"
        for number, durability in enumerate((first, second, first), start=1):
            await killed(path, 3, durability)
            assert verify_journal(path).damages == []
            async with Journal.open(path, durability=second) as journal:
                assert await journal.event_stream("s", UntypedEvent).version() == 3 * number

    async def test_events_written_with_relaxed_durability_may_be_lost_without_an_error(self, tmp_path: Path):
        path = tmp_path / "j.db"
        await persist(path, 2)
        await killed(path, 3, "relaxed")
        beside(path, "-wal").unlink()
        assert verify_journal(path).damages == []
        assert await count_of(path) == 2

    async def test_a_relaxed_journal_also_detects_lost_events_that_were_acknowledged_before(self, tmp_path: Path):
        path = tmp_path / "j.db"
        await killed(path, 3)
        beside(path, "-wal").unlink()
        await refused(lambda: persist(path, 1, "relaxed"), path, "ends at position 0, but 3 was acknowledged")


@pytest.mark.parametrize("durable", [True, False])
def test_syncs_reach_the_disk_on_systems_with_a_full_sync_option(tmp_path: Path, durable: bool):
    """On macOS, an ordinary sync only reaches the disk's cache."""
    connection = connected(tmp_path / "j.db", VFS_NAME, durable=durable, create=True)
    assert connection.pragma("fullfsync") == durable
    assert connection.pragma("checkpoint_fullfsync") == durable
    close_quietly(connection)


class MeetingACommit:
    """A connection whose first count of the log's frames is refused, as while another process commits."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection, self._errors = connection, [apsw.BusyError("database is locked")]

    def __getattr__(self, name: str):
        return getattr(self._connection, name)

    def wal_checkpoint(self, **options):
        if self._errors:
            raise self._errors.pop()
        return self._connection.wal_checkpoint(**options)


async def test_opening_waits_for_the_commit_of_another_process(tmp_path: Path, monkeypatch) -> None:
    await persist(tmp_path / "journal.db", 2)
    held = opening._held
    monkeypatch.setattr(opening, "_held", lambda connection, journal_id: held(MeetingACommit(connection), journal_id))
    assert await count_of(tmp_path / "journal.db") == 2


@pytest.mark.parametrize("suffix", ["-wal", "-shm"])
async def test_opening_goes_on_when_another_process_closes_and_deletes_the_log(tmp_path: Path, monkeypatch, suffix):
    path = tmp_path / "journal.db"
    await persist(path, 2)
    other, may = connected(path, VFS_NAME), opening.may
    other.execute("SELECT * FROM meta").fetchall()
    were_there = []

    def may_after_the_close(file: Path, mode: int) -> bool:
        if file.name.endswith(suffix):
            were_there.append(file.exists())
            close_quietly(other)
            were_there.append(file.exists())
        return may(file, mode)

    monkeypatch.setattr(opening, "may", may_after_the_close)
    assert await count_of(path) == 2
    assert were_there == [True, False]


async def test_closing_and_verifying_go_on_when_a_log_is_deleted_just_after_it_was_seen(tmp_path: Path, monkeypatch):
    exists = Path.exists
    async with Journal.open(tmp_path / "journal.db") as journal:
        await journal.event_stream("s", UntypedEvent).persist(EVENT)
        monkeypatch.setattr(Path, "exists", lambda path: path.name.endswith("-wal") or exists(path))
    assert verify_journal(tmp_path / "journal.db").event_count == 1
