"""Journals that are opened with `read_only=True`, and files that may not be written."""

import os
import shutil
import tempfile
import warnings
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import (
    CorruptJournalError,
    ExpectedVersionError,
    Journal,
    JournalFormatError,
    ReadOnlyJournalError,
    Sink,
    UntypedEvent,
)
from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.verification import verify_journal
from crdts import VersionVector

pytestmark = pytest.mark.anyio

EVENT = UntypedEvent("t", {"note": "x" * 100})


async def write(path: Path, count: int = 3) -> None:
    async with Journal.open(path) as journal:
        await persist(journal, count)


async def persist(journal: Journal, count: int = 1) -> None:
    for _ in range(count):
        await journal.event_stream("s", UntypedEvent).persist(EVENT, tags={"tag"})


async def count_of(path: Path) -> int:
    async with Journal.open(path, read_only=True) as journal:
        return len(await journal.event_stream("s", UntypedEvent).query().run_collect())


def contents(folder: Path) -> dict[str, tuple[bytes, int]]:
    return {file.name: (file.read_bytes(), file.stat().st_mtime_ns) for file in folder.iterdir()}


async def leave_killed(path: Path, *, without: str = "") -> None:
    """Create the files of a killed process, with the last events only in the write-ahead log."""
    live = path.parent / "live"
    live.mkdir()
    async with Journal.open(live / path.name) as journal:
        await persist(journal, 3)
        for file in live.iterdir():
            if not without or not file.name.endswith(without):
                shutil.copy(file, path.parent / file.name)
    shutil.rmtree(live)


class TestReading:
    async def test_changes_nothing_and_leaves_nothing(self, tmp_path: Path):
        await write(tmp_path / "j.db")
        before = contents(tmp_path)
        assert await count_of(tmp_path / "j.db") == 3
        assert contents(tmp_path) == before

    async def test_finds_what_a_killed_process_left_in_the_log(self, tmp_path: Path):
        await leave_killed(tmp_path / "j.db", without="-shm")
        before = contents(tmp_path)
        assert await count_of(tmp_path / "j.db") == 3
        assert contents(tmp_path) == before

    async def test_follows_other_processes_that_open_and_close_the_journal(self, tmp_path: Path):
        await write(tmp_path / "j.db")
        async with Journal.open(tmp_path / "j.db", read_only=True) as reader:
            live = reader.live_records(tags="tag", event_type=UntypedEvent).take(7)
            async with live.map(lambda record: record.position).running(Sink.collect()) as run:
                for last in (5, 7):
                    await write(tmp_path / "j.db", 2)
                    assert await reader.event_stream("s", UntypedEvent).version() == last
                with anyio.fail_after(60):
                    assert await run.result() == list(range(1, 8))

    async def test_reports_damage(self, tmp_path: Path):
        await write(tmp_path / "j.db", 100)
        data = bytearray((tmp_path / "j.db").read_bytes())
        data[data.rindex(b"x" * 100)] ^= 1
        (tmp_path / "j.db").write_bytes(data)
        with pytest.raises(CorruptJournalError, match="does not match its checksum"):
            await count_of(tmp_path / "j.db")

    async def test_misses_events_that_were_acknowledged(self, tmp_path: Path):
        await leave_killed(tmp_path / "j.db")
        (tmp_path / "j.db-wal").unlink()
        with pytest.raises(CorruptJournalError, match="ends at position 0, but 3 was acknowledged"):
            await count_of(tmp_path / "j.db")

    @pytest.mark.parametrize("url", ["j.db", "sqlite:///j.db"])
    async def test_makes_no_journal(self, tmp_path: Path, url: str, monkeypatch: pytest.MonkeyPatch):
        monkeypatch.chdir(tmp_path)
        with pytest.raises(JournalFormatError, match=r"there is no journal .*j\.db"):
            await Journal.open(url, read_only=True).__aenter__()
        assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("url", ["memory://", "file"])
async def test_everything_that_writes_is_refused(tmp_path: Path, url: str):
    await write(tmp_path / "j.db")
    async with Journal.open(tmp_path / "j.db" if url == "file" else url, read_only=True) as journal:
        store = journal.store
        assert isinstance(store, ReplicaStore)
        writes: list[Callable[[], Awaitable[object]]] = [
            partial(journal.event_stream("s", UntypedEvent).persist, EVENT),
            partial(
                journal.replicated_event_stream("r", UntypedEvent, replica_id="berlin", follows="observed").persist,
                EVENT,
            ),
            partial(journal.snapshots.save_snapshot, "s", 1, sequence_number=1),
            partial(journal.snapshots.delete_snapshots, "s"),
            partial(store.use_log, "berlin~1"),
            partial(store.append_operations, []),
            partial(store.receive, []),
            partial(store.save_states, [StoredState("k", "GCounter", b"")]),
            partial(store.forget_operations, through=0),
            partial(store.install_snapshot, VersionVector({})),
            partial(store.remember, "fact", b"x"),
        ]
        for each in writes:
            with pytest.raises(
                ReadOnlyJournalError, match=r"(j\.db|memory://) was opened with read_only=True; (no|the) "
            ):
                await each()
        assert await store.remembered() == {}
        assert await store.stream_version("r") == VersionVector({})


def as_user(user: int, do: Callable[[], Awaitable[object]]) -> None:
    """Run something in a process of another user, and fail if it raises. Only root can do this."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # of forks in processes with threads
        child = os.fork()
    if child == 0:
        status = 1
        try:
            os.setgroups([])
            os.setresgid(user, user, user)
            os.setresuid(user, user, user)
            anyio.run(do)
            status = 0
        finally:
            os._exit(status)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


@pytest.mark.skipif(not hasattr(os, "geteuid") or os.geteuid() != 0, reason="only root can be another user")
class TestAnotherUser:
    OWNER, OTHER = 1_000, 2_000

    @pytest.fixture
    def folder(self) -> Iterator[Path]:
        """A folder that all users may write to; pytest's own folders are only open to one user."""
        folder = Path(tempfile.mkdtemp())
        folder.chmod(0o777)
        yield folder
        folder.chmod(0o700)
        shutil.rmtree(folder)

    @staticmethod
    def _share(folder: Path) -> None:
        for file in folder.iterdir():
            file.chmod(0o644)

    @staticmethod
    async def _read_and_fail_to_write(path: Path, **options: bool) -> None:
        async with Journal.open(path, **options) as journal:
            assert await journal.event_stream("s", UntypedEvent).version() == 3
            with pytest.raises(ReadOnlyJournalError):
                await persist(journal)

    @pytest.mark.slow
    @pytest.mark.parametrize("options", [{}, {"read_only": True}])
    def test_may_read_and_never_locks_the_owner_out(self, folder: Path, options: dict[str, bool]):
        as_user(self.OWNER, partial(write, folder / "j.db"))
        self._share(folder)
        before = contents(folder)
        as_user(self.OTHER, partial(self._read_and_fail_to_write, folder / "j.db", **options))
        assert contents(folder) == before
        as_user(self.OWNER, partial(write, folder / "j.db"))
        assert verify_journal(folder / "j.db").event_count == 6

    @pytest.mark.slow
    def test_reads_where_nothing_may_be_written(self, folder: Path):
        as_user(self.OWNER, partial(leave_killed, folder / "j.db"))
        self._share(folder)
        folder.chmod(0o555)
        as_user(self.OTHER, partial(self._read_and_fail_to_write, folder / "j.db", read_only=True))

    @pytest.mark.slow
    def test_root_makes_files_for_the_owner(self, folder: Path):
        as_user(self.OWNER, partial(write, folder / "j.db"))
        (folder / "j.db").chmod(0o660)
        (folder / "j.db-mark").unlink()
        anyio.run(write, folder / "j.db")
        mark = (folder / "j.db-mark").stat()
        assert (mark.st_uid, mark.st_mode & 0o777) == (self.OWNER, 0o660)
        as_user(self.OWNER, partial(write, folder / "j.db"))

    @pytest.mark.slow
    def test_is_named_when_its_files_are_in_the_way(self, folder: Path):
        async def refused() -> None:
            with pytest.raises(Exception, match=r"may not write .*j\.db-shm, which belongs to user 2000"):
                await write(folder / "j.db")

        as_user(self.OWNER, partial(write, folder / "j.db"))
        (folder / "j.db-shm").touch(0o644)
        os.chown(folder / "j.db-shm", self.OTHER, self.OTHER)
        as_user(self.OWNER, refused)


async def test_a_request_that_was_written_before_is_answered(tmp_path: Path):
    """A journal on read-only storage can therefore be copied; the copy needs to know where each request ends."""
    async with Journal.open(tmp_path / "j.db") as journal:
        first = await journal.event_stream("s", UntypedEvent).persist([EVENT] * 300, event_id="request-1")
    async with Journal.open(tmp_path / "j.db", read_only=True) as journal:
        stream = journal.event_stream("s", UntypedEvent)
        again = await stream.persist([EVENT], event_id="request-1")
        assert [record.position for record in again.records] == [record.position for record in first.records]
        with pytest.raises(ReadOnlyJournalError):
            await stream.persist(EVENT, event_id="request-2")
        with pytest.raises(ExpectedVersionError):
            await stream.persist(EVENT, event_id="request-2", expected_version=7)
