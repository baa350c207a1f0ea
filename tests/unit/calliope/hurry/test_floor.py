"""Threads take turns while the loop pauses, and none waits for a thread that has stepped aside, or for a dead loop."""

import threading
import time

import anyio
import pytest

from calliope.runtime.hurry import floor
from calliope.runtime.hurry.floor import Floor, aside
from calliope.runtime.threads import run_in_thread
from tests.helpers.waiting import PATIENCE_SECONDS

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def no_turn_times_out(monkeypatch) -> None:
    monkeypatch.setattr(floor, "TURN_SECONDS", PATIENCE_SECONDS)
    monkeypatch.setattr(floor, "WAITING_SECONDS", PATIENCE_SECONDS)


async def in_threads(count: int, shared: Floor, work) -> None:
    async with anyio.create_task_group() as tasks:
        for _ in range(count):
            tasks.start_soon(run_in_thread, shared.run, work)


async def test_only_one_thread_works_at_a_time():
    steps = []

    def work() -> None:
        steps.append("begins")
        time.sleep(0.005)  # another thread could run now
        steps.append("ends")

    await in_threads(5, Floor(lambda: True), work)
    assert steps == ["begins", "ends"] * 5


async def test_the_waits_of_threads_that_step_aside_overlap():
    all_wait = threading.Barrier(5, timeout=PATIENCE_SECONDS / 2)

    def work() -> None:
        with aside():
            all_wait.wait()

    await in_threads(5, Floor(lambda: True), work)
    assert not all_wait.broken


async def test_a_thread_goes_on_while_the_loop_is_blocked(monkeypatch):
    monkeypatch.setattr(floor, "WAITING_SECONDS", 0.01)
    has_worked = threading.Event()
    threading.Thread(target=Floor(lambda: True).run, args=[has_worked.set]).start()
    assert has_worked.wait(PATIENCE_SECONDS)
