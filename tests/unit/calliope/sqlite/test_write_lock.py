"""Writers of one file take turns. The tests replace the clock and the pauses, so they decide who runs when."""

import sys
import threading
from contextlib import aclosing

import anyio
import pytest

from calliope.errors import JournalBusyError
from calliope.personal import KeyFile
from calliope.stores.sqlite import SqliteStore, write_lock
from calliope.testing.requests import append_of
from tests.helpers.other_program import other_program
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(sys.platform == "win32", reason="there SQLite waits by itself")]

PATIENCE_SECONDS = 60.0


class Clock:
    """Time passes only by pauses. Each pause calls `during`."""

    def __init__(self):
        self.now = 0.0
        self.pauses = []
        self.during = lambda seconds: None

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds
        self.pauses.append(seconds)
        self.during(seconds)


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(write_lock, "time", clock := Clock())
    return clock


@pytest.fixture
def path(tmp_path):
    return tmp_path / "shop.db"


@pytest.fixture
async def busy(path, clock):
    async with aclosing(await SqliteStore.open(path)) as store:
        await store.append(append_of("busy"))
        yield store


@pytest.fixture
async def waiter(path, busy, clock):
    """A second writer has met the lock, which is free again. It sleeps until the test sets the first event."""
    may_go_on, has_written = threading.Event(), threading.Event()

    async def write():
        await store.append(append_of("waiter"))
        has_written.set()

    clock.during = lambda seconds: seconds == write_lock.RETRY_SECONDS and may_go_on.wait(PATIENCE_SECONDS)
    async with aclosing(await SqliteStore.open(path)) as store, anyio.create_task_group() as tasks:
        await store.append(append_of("waiter"))
        with other_program(path) as holder:
            holder.execute("BEGIN IMMEDIATE")
            during, asleep = clock.during, threading.Event()
            clock.during = lambda seconds: (asleep.set(), during(seconds))
            tasks.start_soon(write)
            await until(asleep.is_set)
        clock.pauses.clear()
        yield may_go_on, has_written
        may_go_on.set()


async def test_a_busy_writer_leaves_the_lock_to_a_waiting_one_after_its_turn(busy, waiter, clock):
    may_go_on, has_written = waiter
    clock.during = lambda _: (may_go_on.set(), has_written.wait(PATIENCE_SECONDS))
    positions = [(await busy.append(append_of("busy")))[0].position]
    clock.now += write_lock.TURN_SECONDS
    positions.append((await busy.append(append_of("busy")))[0].position)
    assert positions == [3, 5]
    clock.now += write_lock.TURN_SECONDS
    await busy.append(append_of("busy"))
    assert clock.pauses == [write_lock.YIELD_SECONDS], "the flag is down again"


async def test_the_first_write_of_a_new_process_raises_the_flag_too(path, busy, clock):
    flags = []

    def look_and_release(_seconds):
        with open(f"{path}-wal", "rb") as log:
            flags.append(write_lock.is_flag_raised(log.fileno()))
        holder.execute("ROLLBACK")

    async with aclosing(await SqliteStore.open(path)) as new:
        with other_program(path) as holder:
            holder.execute("BEGIN IMMEDIATE")
            clock.during = look_and_release
            await new.append(append_of("new"))
    assert flags == [True]


def test_a_writer_of_keys_tries_every_millisecond_too(path, clock):
    with KeyFile(path) as keys, other_program(path) as holder:
        holder.execute("BEGIN IMMEDIATE")
        clock.during = lambda _: holder.execute("ROLLBACK")
        keys.keys_of(["ana"])
    assert clock.pauses == [write_lock.RETRY_SECONDS]


async def test_a_frozen_waiter_costs_one_pause_for_each_turn(busy, waiter, clock):
    for _ in range(3):
        clock.now += 2 * write_lock.TURN_SECONDS
        for _ in range(4):
            await busy.append(append_of("busy"))
    assert clock.pauses == [write_lock.YIELD_SECONDS] * 3


async def test_a_lone_writer_never_pauses(busy, clock):
    for _ in range(5):
        clock.now += 2 * write_lock.TURN_SECONDS
        await busy.append(append_of("busy"))
    assert clock.pauses == []


async def test_a_writer_gives_up_after_thirty_seconds_and_lowers_its_flag(path, busy, clock, monkeypatch):
    monkeypatch.setattr(write_lock, "RETRY_SECONDS", 1)
    with other_program(path) as holder:
        holder.execute("BEGIN IMMEDIATE")
        with pytest.raises(JournalBusyError):
            await busy.append(append_of("busy"))
    assert (await busy.append(append_of("busy")))[0].position == 2
    assert clock.pauses == [1] * 30
