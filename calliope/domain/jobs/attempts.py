"""`Attempts`: calls the function of a run until it succeeds, or has failed too often."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Any, Generic, TypeVar

from calliope.domain.jobs.events import JobFailed, JobSucceeded
from calliope.domain.reacting.failures import JOB, waits_for
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.parked import in_words
from calliope.domain.reacting.time_limit import attempt
from calliope.domain.unshared import unshared
from calliope.flow import Backoff, Clock

T_co = TypeVar("T_co", covariant=True, default=Any)

_logger = logging.getLogger("calliope.domain.jobs.work")  # programs may have configured this name


@dataclass(frozen=True)
class JobRun(Generic[T_co]):
    """One run of a job. The job's function gets it as its argument.

    A function that declares `run: JobRun[Report]` gets its data as a `Report`. With `JobRun`, they are plain data.

    Attributes:
        id: identifies this run. It stays the same when the run is repeated or started again.
        job_id: the job.
        planned: when the run was due.
        attempt: the number of this attempt: 1, 2 …
        data: a copy of the data that the job had when the run first began.
    """

    id: str
    job_id: str
    planned: datetime
    attempt: int
    data: T_co


JobFunction = Callable[[JobRun], Awaitable[object]]


@dataclass(frozen=True)
class Attempts:
    """How a scheduler tries a run.

    Attributes:
        count: how often a run is tried.
        backoff: the pauses between attempts.
        timeout_seconds: after how long an attempt is cancelled; None: never.
        clock: measures the pauses and the timeout.
        chance: returns random numbers from 0 to 1.
        outages: waits while the journal is unavailable.
    """

    count: int
    backoff: Backoff
    timeout_seconds: float | None
    clock: Clock
    chance: Callable[[], float]
    outages: Outages

    async def outcome(
        self, function: JobFunction, run: JobRun, on_retry: Callable[[str], Awaitable[None]]
    ) -> JobSucceeded | JobFailed:
        """Try a run, and return the event that says how it ended. `on_retry` gets each error that does not end it."""
        database = Outages(f"job {run.job_id!r}", self.clock.sleep, self.chance, hide=self.outages.hide)
        while True:
            try:
                await self._call(function, replace(run, data=unshared(run.data)))
            except Exception as error:
                if unavailable := waits_for(error, JOB, database.is_outage):
                    await (self.outages if unavailable == "journal" else database).wait(error)
                    continue
                error = self.outages.hide(error)
                _logger.warning("job %r failed, attempt %d of %d", run.job_id, run.attempt, self.count, exc_info=error)
                if run.attempt == self.count:
                    return JobFailed(run.job_id, run.planned, in_words(error), run.attempt)
                await on_retry(in_words(error))
                await self.clock.sleep(self.backoff.pause_seconds(run.attempt, self.chance()))
                run = replace(run, attempt=run.attempt + 1)
            else:
                database.over()
                return JobSucceeded(run.job_id, run.planned)

    async def _call(self, function: JobFunction, run: JobRun) -> None:
        name = f"job {run.job_id!r}"
        if late := await attempt(name, partial(function, run), self.timeout_seconds, self.clock, _logger):
            raise late
