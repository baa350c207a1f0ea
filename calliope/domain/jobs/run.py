"""`SchedulerRun`: one run of a scheduler, from its start to its cancellation."""

import logging
from collections.abc import Sequence
from datetime import timedelta
from typing import NamedTuple

from anyio.abc import TaskGroup

from calliope.domain.jobs.events import JobEvent
from calliope.domain.jobs.job import Job
from calliope.domain.jobs.outages import JournalOutages
from calliope.domain.jobs.permits import Permits
from calliope.domain.jobs.streams import JobStreams
from calliope.domain.jobs.work import JobWork
from calliope.domain.reacting.agenda import Agenda
from calliope.domain.reacting.following import Following
from calliope.domain.reacting.stop import Stop
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Clock
from calliope.flow.running.pump import Signal
from calliope.journal import Journal
from calliope.runtime.instants import datetime_of, microseconds_of
from calliope.streams.event_stream import MicrosecondClock

_DUE_MAX = 256

_logger = logging.getLogger(__name__)


class _Seen(NamedTuple):
    """A job, and when its last change was seen."""

    job: Job
    at: int


class SchedulerRun:
    """Follows the jobs and works on each one when it is due.

    Args:
        journal: the journal with the jobs.
        streams: the streams of the jobs.
        work: executes runs.
        late: how long after its time a run counts as missed.
        permits: limit the jobs that are worked on at the same time.
        wall_clock: the clock that schedules refer to.
        clock: measures the pauses.
        outages: waits while the journal is unavailable.
        stop: ends this run after the running job functions have ended.
        tasks: owns all tasks.
    """

    def __init__(
        self,
        journal: Journal,
        streams: JobStreams,
        work: JobWork,
        late: timedelta,
        permits: Permits,
        wall_clock: MicrosecondClock,
        clock: Clock,
        outages: JournalOutages,
        stop: Stop,
        tasks: TaskGroup,
    ) -> None:
        self._streams = streams
        self._work = work
        self._late = late
        self._now = wall_clock
        self._agenda: Agenda[str] = Agenda(wall_clock, clock)
        self._permits = permits
        self._outages = outages
        self._stop = stop
        self._tasks = tasks
        self._seen: dict[str, _Seen] = {}
        self._worked_on: set[str] = set()
        self._work_ended = Signal()
        self._following = Following(
            journal,
            streams.name,
            streams.live_records,
            self._note,
            lambda: self._seen,
            outages=outages,
            stop=stop,
        )

    async def run(self) -> None:
        """Load the open jobs, then follow all jobs until stopped or cancelled."""
        self._following.position, job_ids = await self._outages.through(self._streams.open_ids)
        for job_id in job_ids:
            await self._look_at(job_id)
        self._tasks.start_soon(self._work_when_due)
        await self._following.run()
        while self._worked_on:
            await self._work_ended.wait()
        self._tasks.cancel_scope.cancel()

    async def _note(self, records: Sequence[RecordedEvent[JobEvent]]) -> None:
        for job_id in dict.fromkeys(record.data.job_id for record in records):
            await self._look_at(job_id)

    async def _look_at(self, job_id: str) -> None:
        """Load a job and schedule the next work on it."""
        job = await self._refreshed(job_id)
        if job is not None and job.problem is not None and not job.cancelled:
            _logger.error("job %r cannot run here: %s", job_id, job.problem)
        if job_id in self._worked_on:
            return
        due = None if job is None or not self._work.knows(job) else self._due(job)
        if due is None:
            self._agenda.discard(job_id)
        else:
            self._agenda.put(job_id, due)

    def _due(self, job: Job) -> int | None:
        if job.running is not None:
            return 0 if job.runner == self._work.runner else self._lease_end(job)
        return None if job.next_run is None else microseconds_of("next run", job.next_run)

    def _lease_end(self, job: Job) -> int:
        renewed_at = max(self._seen[job.job_id].at, self._outages.last_at)
        return renewed_at + int(self._work.lease_seconds * 1_000_000)

    async def _refreshed(self, job_id: str) -> Job | None:
        seen = self._seen.get(job_id)
        known = None if seen is None else seen.job
        job = await self._outages.through(lambda: self._streams.load(job_id, known))
        if job is None or not job.is_open:
            self._seen.pop(job_id, None)
        elif seen is None or seen.job.version < job.version:
            self._seen[job_id] = _Seen(job, self._now())
        return job

    async def _work_when_due(self) -> None:
        while True:
            for job_id in await self._agenda.next_due(_DUE_MAX):
                if job_id not in self._worked_on and not self._stop.requested:
                    self._worked_on.add(job_id)
                    self._tasks.start_soon(self._work_on, job_id)

    async def _work_on(self, job_id: str) -> None:
        try:
            while not self._stop.requested and await self._step(job_id):
                pass
        finally:
            self._worked_on.discard(job_id)
            self._work_ended.set()
        await self._look_at(job_id)

    async def _step(self, job_id: str) -> bool:
        """Do the next step of a job; return whether there may be another one to do now."""
        async with self._permits.of(job_id):
            if self._stop.requested:
                return False
            job = await self._refreshed(job_id)
            if job is None:
                return False
            if job.running is not None:
                return await self._resume(job)
            plan = job.plan(datetime_of(self._now()), self._late)
            if plan.start is not None:
                await self._work.start(job, plan.start)
            elif plan.skip_through is not None:
                await self._work.skip(job, plan.skip_through)
            return plan.start is not None or plan.skip_through is not None

    async def _resume(self, job: Job) -> bool:
        if job.runner != self._work.runner and self._now() < self._lease_end(job):
            return False
        await self._work.resume(job)
        return True
