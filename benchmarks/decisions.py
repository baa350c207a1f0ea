"""Decisions by tags: the first one of a new process in a large journal, and a crowd that decides on one tag."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from statistics import median
from threading import Barrier

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import MILLISECONDS, Benchmark, Contender, Table, Unit, compare
from calliope import Journal, Query, event
from calliope.domain import Decider, Decisions
from tests.helpers.postgres import new_schema, server, url_of_schema

CROWD = 200
COMMANDS_PER_SECOND = Unit("commands/s")

START_SECONDS = 300.0
"""How long a process of a crowd waits for the others to start."""

_SPAWN = get_context("spawn")


@event("benchmarks.booked", tags=["course:{course}", "student:{student}"])
@dataclass(frozen=True)
class Booked:
    """An event with two tags. It is also the command that causes it."""

    course: int
    student: int


def first_decision_among_100_000(setting: Setting) -> Table:
    """Measure the first decision of a process among 100,000 events."""
    return _first_decision(setting, setting.count(100_000, 100))


def first_decision_among_1_000_000(setting: Setting) -> Table:
    """Measure the first decision of a process among a million events."""
    return _first_decision(setting, setting.count(1_000_000, 100))


def crowd_on_sqlite(setting: Setting) -> Table:
    """Measure a crowd that decides on one tag, on SQLite."""

    def measure(callers: int, processes: int) -> float:
        with setting.folder() as folder:
            return _crowd(str(folder / "journal.db"), callers, processes)

    return _crowds(setting, "SQLite", measure)


def crowd_on_postgres(setting: Setting) -> Table:
    """Measure a crowd that decides on one tag, on PostgreSQL."""
    with server() as url:
        return _crowds(setting, "PostgreSQL", lambda *size: _crowd(url_of_schema(url, new_schema()), *size))


def _decisions(journal: Journal) -> Decisions[int, Booked, Booked]:
    return Decisions(
        journal,
        Decider(0, lambda command, _: command, lambda count, _: count + 1),
        Booked,
        reads=lambda command: Query(tags=f"course:{command.course}", types=Booked),
        stream=lambda command: f"student-{command.student}",
    )


def _first_decision(setting: Setting, count: int) -> Table:
    with setting.folder() as folder:
        path = folder / "journal.db"
        asyncio.run(_fill(path, count))
        ever = _in_new_process(path, 1)[0]
        contenders = [
            Contender("calliope: the first decision after a restart", lambda: _in_new_process(path, 1)[0]),
            Contender("calliope: later decisions", lambda: median(_in_new_process(path, 10)[1:])),
        ]
        note = (
            "Each decision reads about ten events, and syncs its commit. Starting the process and opening the journal"
            f" are not counted. The first decision that was ever made in this journal took {ever:,.0f} ms."
        )
        return compare(setting, f"SQLite: a decision among {count:,} events", MILLISECONDS, contenders, note)


async def _fill(path: Path, count: int) -> None:
    async with Journal.open(path, durability="relaxed") as journal:
        stream = journal.event_stream("all", Booked)
        for start in range(0, count, 10_000):
            await stream.persist([Booked(n % (count // 10), n) for n in range(start, min(start + 10_000, count))])


def _in_new_process(path: Path, count: int) -> list[float]:
    with ProcessPoolExecutor(1, _SPAWN) as process:
        return process.submit(_decide_in_turn, path, count).result()


def _decide_in_turn(path: Path, count: int) -> list[float]:
    """Return the milliseconds of each decision."""

    async def decide() -> list[float]:
        async with Journal.open(path) as journal:
            decisions, times = _decisions(journal), []
            for course in range(count):
                began = time.perf_counter()
                await decisions.execute(Booked(course, -1))
                times.append(1_000 * (time.perf_counter() - began))
            return times

    return asyncio.run(decide())


def _crowds(setting: Setting, store: str, measure: Callable[[int, int], float]) -> Table:
    callers = setting.count(CROWD, 4)
    contenders = [
        Contender("calliope: in one process", partial(measure, callers, 1)),
        Contender("calliope: in four processes", partial(measure, callers, 4)),
    ]
    note = "Each decision reads all events of the tag, and syncs its commit. If a command fails, the benchmark fails."
    title = f"{store}: {callers} concurrent callers decide on one tag"
    return compare(setting, title, COMMANDS_PER_SECOND, contenders, note)


def _crowd(url: str, callers: int, processes: int) -> float:
    with _SPAWN.Manager() as manager, ProcessPoolExecutor(processes, _SPAWN) as pool:
        shares = [range(first, callers, processes) for first in range(processes)]
        return callers / max(pool.map(partial(_decide_at_once, url, manager.Barrier(processes)), shares))


def _decide_at_once(url: str, start: Barrier, students: range) -> float:
    """Return the seconds from the common start to the last answer."""

    async def decide() -> float:
        async with Journal.open(url) as journal:
            decisions = _decisions(journal)
            await asyncio.to_thread(start.wait, START_SECONDS)
            began = time.perf_counter()
            await asyncio.gather(*[decisions.execute(Booked(0, student)) for student in students])
            return time.perf_counter() - began

    return asyncio.run(decide())


BENCHMARKS: tuple[Benchmark, ...] = (
    first_decision_among_100_000,
    first_decision_among_1_000_000,
    crowd_on_sqlite,
    crowd_on_postgres,
)
