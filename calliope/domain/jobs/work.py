"""`JobWork`: executes one run of a job: claims it, renews it, repeats it after errors, and records how it ended."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import anyio

from calliope.context import with_metadata
from calliope.domain.jobs.events import JobEvent, JobFailed, JobRenewed, JobSkipped, JobStarted, JobSucceeded
from calliope.domain.jobs.job import Job
from calliope.domain.jobs.streams import JobStreams
from calliope.domain.reacting.delivering import derived_id
from calliope.domain.reacting.outages import Outages, is_journal_away, is_postgres_away
from calliope.domain.reacting.parked import in_words
from calliope.domain.reacting.user_calls import finish
from calliope.domain.unshared import unshared
from calliope.errors import ExpectedVersionError
from calliope.flow import Backoff, Clock
from calliope.flow.clock import check_clock
from calliope.runtime.tracing import span

RENEWALS_PER_LEASE = 3
"""How often a run is renewed within `lease_seconds`, after which another scheduler would take it over."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class JobRun:
    """One run of a job. The job's function gets it as its argument.

    Attributes:
        id: identifies this run. It stays the same when the run is repeated or started again.
        job_id: the job.
        planned: when the run was due.
        attempt: the number of this attempt: 1, 2 …
        data: a copy of the job's data.
    """

    id: str
    job_id: str
    planned: datetime
    attempt: int
    data: Any


class JobWork:
    """Executes runs. It appends an event only if the job has not changed since it was loaded.

    Args:
        streams: the streams of the jobs.
        tasks: the functions, by name.
        runner: the name of this scheduler.
        lease_seconds: how long a run may go without being renewed.
        attempts: how often a run is tried.
        backoff: the pauses between attempts.
        clock: measures the pauses.
        chance: returns random numbers from 0 to 1.
        outages: waits while the journal is unavailable.
    """

    def __init__(
        self,
        streams: JobStreams,
        tasks: Mapping[str, Callable[[JobRun], Awaitable[object]]],
        runner: str,
        lease_seconds: float,
        attempts: int,
        backoff: Backoff,
        clock: Clock,
        chance: Callable[[], float],
        outages: Outages,
    ) -> None:
        check_clock(clock)
        self.runner = runner
        self.lease_seconds = lease_seconds
        self._streams = streams
        self._tasks = tasks
        self._attempts = attempts
        self._backoff = backoff
        self._clock = clock
        self._chance = chance
        self._outages = outages

    def knows(self, job: Job) -> bool:
        """Return whether this program has the job's function."""
        return job.task in self._tasks

    async def start(self, job: Job, planned: datetime) -> None:
        """Start a planned run, unless the job has changed meanwhile."""
        # With the time, because the versions of a job start again after its stream was deleted.
        run_id = derived_id(self._streams.name, job.job_id, job.version, planned)
        started = JobStarted(job.job_id, run_id, planned, self.runner)
        if await self._appended(job, started):
            await self._run(job, run_id, planned)

    async def resume(self, job: Job) -> None:
        """Start a run again that another scheduler left unfinished, unless the job has changed meanwhile."""
        if job.running is not None and job.run_id is not None:
            renewed = JobRenewed(job.job_id, self.runner)
            if await self._appended(job, renewed):
                await self._run(job, job.run_id, job.running)

    async def skip(self, job: Job, through: datetime) -> None:
        """Skip missed runs, unless the job has changed meanwhile."""
        await self._appended(job, JobSkipped(job.job_id, through))

    async def _appended(self, job: Job, event: JobEvent) -> bool:
        """Append an event; return False if the job has another new event.

        That can be this very event, if the journal became unavailable while it was written. The caller then loads the
        job and finds itself as its runner.
        """
        stream = self._streams.stream_of(job)
        try:
            await self._outages.through(lambda: stream.persist(event, expected_version=job.version))
        except ExpectedVersionError:
            return False
        return True

    async def _run(self, job: Job, run_id: str, planned: datetime) -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._renew, job, run_id, tasks.cancel_scope)
            origin = await self._outages.through(lambda: self._streams.correlation_of(job))
            with with_metadata(correlation_id=origin or run_id), span("run", {}, job=job.job_id, task=job.task):
                ended = await self._tried(job, run_id, planned)
            stream, event_id = self._streams.stream_of(job), derived_id(run_id, "ended")
            await self._outages.through(lambda: stream.persist(ended, event_id=event_id))
            tasks.cancel_scope.cancel()

    async def _tried(self, job: Job, run_id: str, planned: datetime) -> JobEvent:
        function, attempt = self._tasks[job.task], 1
        database = Outages(f"job {job.job_id!r}", self._clock.sleep, self._chance, hide=self._outages.hide)
        while True:
            try:
                await finish(function(JobRun(run_id, job.job_id, planned, attempt, unshared(job.data))))
            except Exception as error:
                if is_journal_away(error):  # the function is not to blame, so this is not an attempt
                    await self._outages.wait(error)
                    continue
                if is_postgres_away(error):
                    await database.wait(error)
                    continue
                error = self._outages.hide(error)
                _logger.warning("job %r failed, attempt %d of %d", job.job_id, attempt, self._attempts, exc_info=error)
                if attempt == self._attempts:
                    return JobFailed(job.job_id, planned, in_words(error), attempt)
                await self._clock.sleep(self._backoff.pause_seconds(attempt, self._chance()))
                attempt += 1
            else:
                database.over()
                return JobSucceeded(job.job_id, planned)

    async def _renew(self, job: Job, run_id: str, running: anyio.CancelScope) -> None:
        """Renew the run again and again. If another scheduler has taken it over, stop it here."""
        known: Job | None = job
        while True:
            await self._clock.sleep(self.lease_seconds / RENEWALS_PER_LEASE)
            known = await self._loaded(job, known)
            while known is not None and not await self._renewed(known, run_id, running):
                known = await self._loaded(job, known)

    async def _loaded(self, job: Job, known: Job | None) -> Job | None:
        return await self._outages.through(lambda: self._streams.load(job.job_id, known))

    async def _renewed(self, job: Job, run_id: str, running: anyio.CancelScope) -> bool:
        if job.run_id == run_id and job.runner == self.runner:
            return await self._appended(job, JobRenewed(job.job_id, self.runner))
        _logger.warning("another scheduler continues run %s of job %r, so it is stopped here", run_id, job.job_id)
        running.cancel()
        return True
