"""A journal in memory with clocks that tests advance, for tests of scheduled jobs."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import anyio

from calliope import Journal
from calliope.domain.jobs.events import JobEvent
from calliope.domain.jobs.scheduler import Scheduler
from calliope.domain.jobs.work import JobRun
from calliope.flow import Backoff
from calliope.flow.clock import settle
from calliope.testing import ManualClock
from tests.unit.domain.away import AwayStore, journal_on

START = datetime(2030, 1, 1, tzinfo=UTC)
MINUTE = timedelta(minutes=1)


class World:
    """A journal in memory, clocks, and a function that records its runs and can be told to fail or to take time."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.set_forward_seconds = 0.0
        self.journal = Journal.open("memory://", clock=self.wall_clock)
        self.runs: list[JobRun] = []
        self.ended: list[JobRun] = []
        self.failures: list[Exception] = []
        self.lasts_seconds = 0.0
        self.at_once = self.at_once_max = 0

    def wall_clock(self) -> int:
        return round((START.timestamp() + self.clock.now() + self.set_forward_seconds) * 1_000_000)

    async def work(self, run: JobRun) -> None:
        self.runs.append(run)
        self.at_once += 1
        self.at_once_max = max(self.at_once, self.at_once_max)
        try:
            if self.lasts_seconds:
                await self.clock.sleep(self.lasts_seconds)
            if self.failures:
                raise self.failures.pop(0)
        finally:
            self.at_once -= 1
        self.ended.append(run)

    def scheduler(self, **options: Any) -> Scheduler:
        options = {"tasks": {"work": self.work}, "backoff": Backoff(1, 1, jitter=0), "stop_seconds": 0.01, **options}
        return Scheduler(self.journal, "office", wall_clock=self.wall_clock, clock=self.clock, **options)

    @property
    def minutes(self) -> list[float]:
        """The planned times of the runs, in minutes from the start."""
        return [(run.planned - START) / MINUTE for run in self.runs]

    async def recorded(self, *types: type) -> list[Any]:
        return [record.data async for record in self.journal.records(types=types, event_type=JobEvent)]


class UnreliableWorld(World):
    """A world whose journal can be unavailable."""

    def __init__(self) -> None:
        super().__init__()
        self.store = AwayStore()
        self.journal = journal_on(self.store, self.wall_clock)

    async def be_away(self, seconds: float) -> None:
        self.store.away = True
        await self.clock.advance(seconds)
        self.store.away = False
        await self.clock.advance(10)

    @asynccontextmanager
    async def until_killed(self, scheduler: Scheduler) -> AsyncIterator[None]:
        """Run a scheduler during a block. It then ends as in a kill: at once, and without a further write."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(scheduler.run)
            await rest()
            yield
            self.store.away = True
            tasks.cancel_scope.cancel()
        self.store.away = False


async def rest() -> None:
    for _ in range(10):
        await settle()
