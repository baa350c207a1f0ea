"""A commit wakes the live readers of other processes on the same SQLite file; an idle journal sleeps.

Two journals of one process have separate connections and watches, as two processes have.
"""

import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio
import anyio.to_thread
import pytest

from calliope import Journal
from calliope.stores.lanes import read_lane
from calliope.stores.sqlite import lookout
from calliope.stores.sqlite.files import changes
from calliope.stores.sqlite.files.changes import WRITTEN, FileWatch
from calliope.stores.sqlite.writer import SqliteWriter
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio

PATIENCE_SECONDS = 60
NEVER_SECONDS = 3_600.0


@dataclass
class Rang:
    number: int


@pytest.fixture
def polls(monkeypatch: pytest.MonkeyPatch) -> list[None]:
    """Grow by one element after each look for other processes."""
    made, poll = [], SqliteWriter.poll

    def counted(writer: SqliteWriter):
        advance = poll(writer)
        made.append(None)
        return advance

    monkeypatch.setattr(SqliteWriter, "poll", counted)
    return made


@pytest.fixture
def no_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("POLL_SECONDS", "POLL_IDLE_SECONDS", "POLL_WATCHED_SECONDS"):
        monkeypatch.setattr(lookout, name, NEVER_SECONDS)


@asynccontextmanager
async def following(journal: Journal, polls: list[None]) -> AsyncIterator[list[int]]:
    """Yield the numbers that a live query has seen, once it waits and its journal has looked for other processes."""
    seen, before = [], len(polls)

    async def follow() -> None:
        async for event in journal.event_stream("bell", Rang).live_query():
            seen.append(event.number)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(follow)
        await until(lambda: len(polls) > before)
        yield seen
        tasks.cancel_scope.cancel()


async def ring(journal: Journal, seen: list[int], times: int = 3) -> None:
    for number in range(times):
        await journal.event_stream("bell", Rang).persist(Rang(number))
        await until(lambda count=number + 1: len(seen) == count)
    assert seen == list(range(times))


@pytest.mark.usefixtures("no_polling")
@pytest.mark.parametrize("durability", ["full", "relaxed"])
@pytest.mark.parametrize("read_only", [False, True])
async def test_a_commit_wakes_a_reader_that_never_polls(tmp_path: Path, polls, durability, read_only) -> None:
    path = tmp_path / ("long" * 50) / "bell.db"
    path.parent.mkdir()
    async with (
        Journal.open(path, durability=durability) as writer,
        Journal.open(path, durability=durability, read_only=read_only) as reader,
        following(reader, polls) as seen,
    ):
        await ring(writer, seen)
        assert {file.name.removeprefix("bell.db") for file in path.parent.iterdir()} <= {"", "-wal", "-shm", "-mark"}


@pytest.mark.usefixtures("no_polling")
async def test_a_reader_that_closes_leaves_the_watch_of_another_reader(tmp_path: Path, polls) -> None:
    path = tmp_path / "bell.db"
    async with Journal.open(path) as writer, Journal.open(path) as reader, following(reader, polls) as seen:
        async with Journal.open(path) as other, following(other, polls):
            pass
        await ring(writer, seen)


async def test_a_commit_that_is_not_reported_only_delays_a_reader(tmp_path: Path, polls, monkeypatch) -> None:
    monkeypatch.setattr(lookout, "POLL_WATCHED_SECONDS", 0.05)
    monkeypatch.setattr(SqliteWriter, "_remember_acknowledged", lambda *_: None)
    path = tmp_path / "bell.db"
    async with Journal.open(path) as writer, Journal.open(path) as reader, following(reader, polls) as seen:
        await ring(writer, seen)


async def test_a_system_without_watches_polls_often(tmp_path: Path, polls, monkeypatch) -> None:
    monkeypatch.setattr(lookout, "POLL_WATCHED_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr(changes, "_libc", None)
    monkeypatch.setattr(changes, "_watcher", changes._Watcher())
    path = tmp_path / "bell.db"
    async with Journal.open(path) as writer, Journal.open(path) as reader, following(reader, polls) as seen:
        await ring(writer, seen)


@pytest.mark.usefixtures("no_polling")
async def test_a_lone_writer_does_not_wake_itself_with_each_commit(tmp_path: Path, polls) -> None:
    async with Journal.open(tmp_path / "bell.db") as journal, following(journal, polls):
        for number in range(100):
            await journal.event_stream("other", Rang).persist(Rang(number))
    # One look at the start, and one after each report: of the log, and of the mark. If no commit lies between these
    # two, the writer seems to pause and sets a watch, which reports once more.
    assert len(polls) <= 4


def test_the_pause_between_looks_grows_until_another_process_writes(tmp_path: Path) -> None:
    (tmp_path / "bell.db-wal").touch()
    found = iter([False, True, *[False] * 9])
    watching = lookout.Lookout(str(tmp_path / "bell.db"), lambda: next(found), lambda: None)
    assert [watching.look() for _ in range(11)] == [2, 0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1.28, 2, 2]
    watching.close()


async def test_the_threads_for_reading_end_and_start_again(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(read_lane, "IDLE_SECONDS", 0.5)
    before = set(threading.enumerate())
    async with Journal.open(tmp_path / "bell.db") as journal:
        stream = journal.event_stream("bell", Rang)
        await stream.persist(Rang(1))
        for _ in range(3):
            async with anyio.create_task_group() as tasks:
                for _ in range(8):
                    tasks.start_soon(journal.store.stream, "bell")
            assert (await journal.store.stream("bell")).stream_id == "bell"
            await until(lambda: all(each.name != "calliope-read-lane" for each in set(threading.enumerate()) - before))


async def test_reads_are_answered_if_no_thread_can_start(monkeypatch) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    lane = read_lane.ReadLane(lambda read: read(7), 2)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        assert await lane.submit(lambda number: number + 1) == 8
    assert await lane.submit(lambda _: threading.current_thread().name) == "calliope-read-lane"
    lane.close()


def test_the_last_watch_that_closes_ends_the_thread_and_its_descriptors(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(changes, "_watcher", changes._Watcher())
    before, watch = set(threading.enumerate()), FileWatch(lambda: None)
    assert not watch.expect(str(tmp_path / "missing"), WRITTEN)
    (thread,), descriptors = set(threading.enumerate()) - before, changes._watcher._descriptors
    watch.close()
    thread.join(PATIENCE_SECONDS)
    assert [os.path.lexists(f"/proc/self/fd/{descriptor}") for descriptor in descriptors] == [False, False]


FORKING = """
import os, sys, threading
from calliope.stores.sqlite.files.changes import WRITTEN, FileWatch

path, changed = sys.argv[1], threading.Event()
watch = FileWatch(changed.set)
assert watch.expect(path, WRITTEN)
if not os.fork():
    watch.close()
    assert watch.expect(path, WRITTEN)
    with open(path, "w") as file:
        file.write("x")
    os._exit(0 if changed.wait(50) else 1)
assert os.wait()[1] == 0 and changed.wait(50)
"""


def test_a_forked_child_and_its_parent_each_get_their_reports(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    subprocess.run([sys.executable, "-c", FORKING, tmp_path / "file"], check=True, timeout=2 * PATIENCE_SECONDS)
