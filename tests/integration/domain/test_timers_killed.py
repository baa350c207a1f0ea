"""Programs with timers, jobs, processes and receptors are killed at random; everything happens once and not early."""

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from random import Random

import anyio
import pytest

from calliope import Journal
from calliope.domain.jobs.events import JobEvent, JobStarted, JobSucceeded
from calliope.domain.jobs.timer_events import TimerEvent, TimerFired
from calliope.domain.processes.events import DeadlineReached, ProcessEvent
from calliope.verification import verify_journal
from tests.helpers.forking import Fork, ForkServer
from tests.integration.domain.timers_workload import Counted, Done, Ran

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

Program = subprocess.Popen[str] | Fork
Start = Callable[..., Program]

WORKLOAD = "tests.integration.domain.timers_workload"
FINISH_SECONDS = 300
"""A timeout that only serves to end a hanging test."""

LAST = (Counted, TimerFired, JobSucceeded)


def start_python(*arguments: object) -> subprocess.Popen[str]:
    return subprocess.Popen([sys.executable, "-m", WORKLOAD, *map(str, arguments)], stdout=subprocess.PIPE, text=True)


def started(start: Start, path: Path, seed: int, orders: int) -> Program:
    """Start a program and wait until everything in it runs."""
    process = start(path, seed, orders)
    assert process.stdout is not None
    assert process.stdout.readline() == "running\n"
    return process


def ended(process: Program) -> None:
    """Kill a program, which must have run until then."""
    with process:
        process.kill()
    assert process.returncode == -9


def killed_at_random(start: Start, path: Path, orders: int, kills: int) -> None:
    """Keep two programs running, and kill and restart one of them after the other.

    Each program adds some orders, so that the last kills interrupt new work too.
    """
    chance = Random(kills)
    first, *later = [orders * number // (kills + 1) for number in range(1, kills + 2)]
    running = [started(start, path, 0, first), started(start, path, 1, first)]
    for kill, so_far in enumerate(later):
        time.sleep(chance.uniform(0, 0.6))
        ended(running.pop(0))
        running.append(started(start, path, kill, so_far))
    for process in running:
        ended(process)


async def finish(start: Start, path: Path, orders: int) -> None:
    """Let one program finish all work."""
    process = started(start, path, 99, orders)
    try:
        async with Journal.open(path) as journal:
            with anyio.fail_after(FINISH_SECONDS):
                everything = journal.live_records(types=LAST, event_type=Counted | TimerFired | JobSucceeded)
                await everything.take(3 * orders).run_drain()
    finally:
        ended(process)


async def check(path: Path, orders: int) -> None:
    """Check that everything happened once, and not before its time."""
    numbers = range(orders)
    async with Journal.open(path) as journal:
        fired = await journal.records(types=TimerFired, event_type=TimerEvent).run_collect()
        assert Counter(record.data.timer_id for record in fired) == Counter(map(str, numbers))
        reached = await journal.records(types=DeadlineReached, event_type=ProcessEvent).run_collect()
        assert Counter(record.stream_id for record in reached) == Counter(
            f"calliope:process:shipping:{number}" for number in numbers
        )
        for record in (*fired, *reached):
            assert record.timestamp >= record.data.due
        done = await journal.records(event_type=Done, types=Done.__args__).run_collect()
        assert Counter((record.type, record.data.order) for record in done) == Counter(
            (kind, number) for kind in ("Accepted", "Shipped", "Counted") for number in numbers
        )
        for kind in (JobStarted, JobSucceeded):
            records = await journal.records(types=kind, event_type=JobEvent).run_collect()
            assert Counter(record.data.job_id for record in records) == Counter(map(str, numbers))
        ran = await journal.records(types=Ran, event_type=Ran).run_collect()
        assert Counter(record.data.job_id for record in ran) == Counter(map(str, numbers))
        assert all(record.data.at >= record.data.planned for record in ran)
    assert verify_journal(path).damages == []


async def survives(start: Start, path: Path, orders: int, kills: int) -> None:
    killed_at_random(start, path, orders, kills)
    await finish(start, path, orders)
    await check(path, orders)
    print(f"{kills} kills, {orders} timers, jobs and processes, each once and none early")


@pytest.mark.soak
async def test_timers_jobs_and_processes_survive_kills(tmp_path: Path) -> None:
    await survives(start_python, tmp_path / "journal.db", orders=40, kills=4)


@pytest.mark.soak(seconds=35)
@pytest.mark.release_check
async def test_timers_jobs_and_processes_survive_forty_kills(tmp_path: Path) -> None:
    with ForkServer(WORKLOAD) as program:
        await survives(program.start, tmp_path / "journal.db", orders=300, kills=40)
