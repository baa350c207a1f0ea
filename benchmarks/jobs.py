"""The CPU time of a job on PostgreSQL beside other libraries, and of a start with many pending timers or jobs."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from benchmarks.helpers.databases import new_database
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import MILLISECONDS, Benchmark, Contender, Table, compare
from benchmarks.peers import installed
from calliope import Journal
from calliope.domain import JobRun, JobSucceeded, Once, Scheduler, Timers
from tests.helpers.postgres import server

PARALLELISM = 16
"""How many jobs each worker may run at once: the default of ours."""

TOGETHER = 500
"""How many pending timers or jobs are stored at once."""


def one_time_jobs(setting: Setting) -> Table:
    """Measure the CPU time of scheduling a job and running it."""
    count = setting.count(300, 2)
    with server() as url:
        contenders = [Contender("calliope: schedule(Once(now))", partial(_per_job, _ours, url, count))]
        peers = installed("dbos_peer", "procrastinate_peer")
        contenders += [
            Contender(peer.NAME, partial(_per_job, peer.run_jobs, url, count), peer.TARGET) for peer in peers
        ]
        return compare(
            setting,
            "PostgreSQL: CPU time of a job that does nothing",
            MILLISECONDS,
            contenders,
            f"{count:,} jobs per round are scheduled one after the other while a worker in the same process runs up to"
            f" {PARALLELISM} at once. All threads of that process count, until the last outcome is stored. The server,"
            " the creation of tables and the start of the worker do not count.",
        )


def _per_job(run_jobs: Callable[[str, int, int], float], url: str, count: int) -> float:
    """Return the milliseconds of one job, in a new database."""
    with new_database(url) as own_url:
        return 1000 * run_jobs(own_url, count, PARALLELISM) / count


async def _nothing(_run: JobRun) -> None:
    pass


def _ours(url: str, count: int, parallelism: int) -> float:
    async def measure() -> float:
        async with Journal.open(url) as journal:
            scheduler = Scheduler(journal, "billing", {"nothing": _nothing}, parallelism=parallelism)
            async with scheduler.running():
                began = time.process_time()
                for number in range(count):
                    await scheduler.schedule(str(number), "nothing", Once(datetime.now(UTC)), data={"number": number})
                await journal.live_records(types=JobSucceeded).take(count).run_drain()
                return time.process_time() - began

    return asyncio.run(measure())


def restart_with_timers(setting: Setting) -> Table:
    """Measure how long a due timer waits after a restart."""
    return _restart(setting, "timers", _timer_fires, bound=5_000)


def restart_with_jobs(setting: Setting) -> Table:
    """Measure how long a due job waits after a restart."""
    return _restart(setting, "jobs", _job_runs, bound=None)


def _restart(
    setting: Setting, kind: str, start: Callable[[Journal, int], Awaitable[float]], bound: float | None
) -> Table:
    count = setting.count(100_000, 10)

    async def started(path: Path, new_count: int) -> float:
        async with Journal.open(path, durability="relaxed") as journal:
            return 1000 * await start(journal, new_count)

    with setting.folder() as folder:
        first = asyncio.run(started(folder / "journal.db", count))
        return compare(
            setting,
            f"SQLite: CPU time from a restart with {count:,} pending {kind} until a due one is done",
            MILLISECONDS,
            [Contender("calliope", lambda: asyncio.run(started(folder / "journal.db", 0)), bound=bound)],
            f"The very first start, which has no checkpoint, took {first:,.0f} ms.",
        )


async def _fill(store: Callable[[str], Awaitable[None]], count: int) -> None:
    for first in range(0, count, TOGETHER):
        await asyncio.gather(*[store(f"trial-{number}") for number in range(first, min(first + TOGETHER, count))])


async def _timer_fires(journal: Journal, new_count: int) -> float:
    timers = Timers(journal, "trials")
    await _fill(partial(timers.set, after=timedelta(days=14)), new_count)
    head = await journal.head()
    await timers.set("due", at=datetime.now(UTC))
    began = time.process_time()
    async with timers.running():
        await timers.fired(head).run_first()
        return time.process_time() - began


async def _job_runs(journal: Journal, new_count: int) -> float:
    scheduler, later = Scheduler(journal, "trials", {"end": _nothing}), Once(datetime.now(UTC) + timedelta(days=14))
    await _fill(partial(scheduler.schedule, task="end", schedule=later), new_count)
    head = await journal.head()
    await scheduler.schedule("due", "end", Once(datetime.now(UTC)))
    began = time.process_time()
    async with scheduler.running():
        await journal.live_records(head, types=JobSucceeded).run_first()
        return time.process_time() - began


BENCHMARKS: tuple[Benchmark, ...] = (one_time_jobs, restart_with_timers, restart_with_jobs)
