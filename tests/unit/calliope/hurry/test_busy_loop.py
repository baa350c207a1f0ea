"""No call starves beside a task that computes and yields. The task runs until the call ends, so no timing decides."""

import sys
import threading
import time
from dataclasses import dataclass
from types import SimpleNamespace

import anyio
import pytest
import trio
from sqlalchemy.ext.asyncio import create_async_engine
from trio.testing import MockClock

from calliope import Journal
from calliope.domain import SqlView
from calliope.runtime.hurry import calls, system
from calliope.runtime.hurry.switch_interval import KEEP_VARIABLE, SWITCH_INTERVAL
from calliope.runtime.threads import Threads, run_in_thread
from tests.helpers.computing import computing
from tests.helpers.waiting import PATIENCE_SECONDS, until

pytestmark = pytest.mark.anyio


@dataclass
class Paid:
    cents: int


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Whether other threads have used each pause."""
    made, pause = [], calls._pause
    monkeypatch.setattr(calls, "_pause", lambda: made.append(pause()) or made[-1])
    return made


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The delay of each timer."""
    planned, plan = [], calls.Hurry._plan_look
    monkeypatch.setattr(calls.Hurry, "_plan_look", lambda self, seconds: (planned.append(seconds), plan(self, seconds)))
    return planned


def pretend_shares(monkeypatch: pytest.MonkeyPatch, process: float, thread: float) -> None:
    monkeypatch.setattr(system.CpuShare, "restart", lambda _: (process, thread))


@pytest.mark.parametrize("turn_seconds", [0.000_02, 0.001])
@pytest.mark.parametrize("keeps_interval", ["0", "1"])
async def test_a_journal_opens_writes_reads_and_closes(tmp_path, monkeypatch, turn_seconds, keeps_interval):
    monkeypatch.setenv(KEEP_VARIABLE, keeps_interval)
    async with computing(turn_seconds), Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("order", Paid).persist(Paid(5))
        assert await journal.event_stream("order", Paid).query().run_collect() == [Paid(5)]


async def test_a_live_query_gets_the_event_of_another_process(tmp_path):
    path, has_begun = tmp_path / "shop.db", threading.Event()

    async def write() -> None:
        async with Journal.open(path) as other:
            await other.event_stream("order", Paid).persist(Paid(5))

    writer = threading.Thread(target=lambda: has_begun.wait() and anyio.run(write))
    async with Journal.open(path) as journal:
        writer.start()
        async with computing():
            has_begun.set()
            assert await journal.event_stream("order", Paid).live_query().run_first() == Paid(5)
        await run_in_thread(writer.join)


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("has_engine", [False, True])
async def test_a_view_opens_and_answers(tmp_path, has_engine):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path / 'view.db'}")
    view = SqlView(engine if has_engine else tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS paid (cents)")
    async with computing(0.000_02), view:
        assert await view.fetch("SELECT count(*) FROM paid") == [(0,)]
    await engine.dispose()


@pytest.mark.parametrize("kind", ["shared", "own"])
async def test_a_loop_that_is_busy_pauses_until_a_call_in_a_thread_ends(monkeypatch, pauses, kind):
    pretend_shares(monkeypatch, 1, 1)

    def wait() -> None:
        while len(pauses) < 3:
            time.sleep(0.001)

    with anyio.fail_after(PATIENCE_SECONDS):
        await (run_in_thread(wait, abandon_on_cancel=True) if kind == "shared" else Threads(1).run(wait))


@pytest.mark.slow
async def test_pauses_that_no_thread_uses_become_rare(monkeypatch, pauses, looks):
    pretend_shares(monkeypatch, 1, 1)
    with calls.Hurried():
        await until(lambda: pauses)  # the alert has begun
        looks.clear()
        with calls.Hurried():
            await until(lambda: len(looks) >= 7)
    assert not any(pauses)
    assert looks[:7] == [0.002, 0.004, 0.008, 0.016, 0.02, 0.02, 0.02]


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The time of `Hurry`, in a busy process. The test makes each look itself."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now, known=set())
    monkeypatch.setattr(calls, "time", clock)
    monkeypatch.setattr(system, "threads_compete", lambda: False)
    monkeypatch.setattr(SWITCH_INTERVAL, "begin", clock.known.add)
    monkeypatch.setattr(SWITCH_INTERVAL, "end", clock.known.discard)
    pretend_shares(monkeypatch, 1, 1)
    return clock


async def test_a_process_that_is_busy_with_its_own_calls_only_looks_now_and_then(clock, looks, pauses):
    hurry = calls.Hurry()
    for number in range(1, 101):
        hurry.begin("call")
        clock.now += 0.004
        if number % 5 == 0:
            hurry._look()
        assert not clock.known
        hurry.end("call")
    assert (looks, pauses) == ([calls.SLOW_LOOK_SECONDS] * 21, [])


@pytest.mark.parametrize(("share", "next_look"), [(0.1, calls.LOOK_SECONDS), (0.01, 2 * calls.SLOW_LOOK_SECONDS)])
async def test_a_process_that_may_have_a_cpu_limit_gets_a_closer_look(monkeypatch, clock, looks, share, next_look):
    pretend_shares(monkeypatch, share, share)
    hurry = calls.Hurry()
    hurry.begin("call")
    clock.now += 0.1
    hurry._look()
    assert looks[-1] == next_look


async def test_a_call_that_stands_still_is_hurried_although_others_end(clock):
    hurry = calls.Hurry()
    hurry.begin("slow")
    clock.now += calls.SLOW_LOOK_SECONDS
    hurry.begin("fast")
    hurry.end("fast")
    hurry._look()
    assert clock.known == {"slow"}


async def test_the_first_call_in_a_busy_process_is_hurried_at_once_and_the_alert_ends(clock, looks):
    hurry = calls.Hurry()
    clock.now += calls.STILL_SECONDS
    hurry.begin("call")
    assert (clock.known, looks) == ({"call"}, [calls.LOOK_SECONDS])
    hurry.end("call")
    clock.now += calls.ALERT_SECONDS
    hurry.begin("call")
    hurry.note_progress()
    hurry._look()
    assert (clock.known, looks[-1]) == (set(), calls.SLOW_LOOK_SECONDS)


async def test_a_loop_that_is_busy_with_a_crowd_of_callers_pauses_only_after_a_while(monkeypatch, pauses):
    pretend_shares(monkeypatch, 1, 1)
    began = time.monotonic()
    with calls.Hurried():
        calls.hurry().note_crowd()
        await until(lambda: pauses, pause=0.001)
    assert time.monotonic() - began >= calls.CROWD_SECONDS


async def test_an_idle_process_neither_pauses_nor_changes_the_interval(tmp_path, monkeypatch, pauses):
    pretend_shares(monkeypatch, 0.1, 0.1)
    changes = []
    monkeypatch.setattr(SWITCH_INTERVAL, "_lower", changes.append)
    async with Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("order", Paid).persist(Paid(5))
        await run_in_thread(time.sleep, 0.02)
    assert (pauses, changes) == ([], [])


async def test_a_closed_journal_leaves_no_call_and_no_store(tmp_path):
    hurry = calls.hurry()
    async with Journal.open(tmp_path / "shop.db") as journal:
        orders = journal.event_stream("order", Paid)
        for call in orders.query().run_collect, lambda: orders.persist(Paid(5)):
            with anyio.move_on_after(0):
                await call()
    await until(lambda: not hurry._calls)  # a read may still be on its way back
    assert hurry._store_count == 0


@pytest.mark.parametrize("share", [0.0, 1.0], ids=["idle", "busy"])
def test_a_clock_that_jumps_does_not_stop_at_each_look(looks, monkeypatch, share):
    monkeypatch.setattr(calls.system.CpuShare, "restart", lambda _: (share, share))

    async def wait_a_day() -> None:
        calls.hurry().add_store()
        await trio.sleep(86_400)

    trio.run(wait_a_day, clock=MockClock(autojump_threshold=0))
    assert len(looks) < 1_000


def test_a_call_can_begin_while_trio_ends():
    begun = []

    async def cleaning_up():
        try:
            yield
        finally:  # trio runs this after it has closed its system nursery
            with calls.Hurried():
                begun.append(True)

    left_open = cleaning_up()

    async def main() -> None:
        await anext(left_open)

    trio.run(main)
    assert begun


async def test_without_a_gil_no_timer_runs(monkeypatch):
    monkeypatch.setattr(sys, "_is_gil_enabled", lambda: False, raising=False)
    with calls.Hurried():
        assert calls.hurry()._cancel_look is None
