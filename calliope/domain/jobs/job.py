"""`Job`: the state of a scheduled job, computed from its events, and what a scheduler must do next."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from calliope.domain.jobs.events import (
    JobCancelled,
    JobEvent,
    JobFailed,
    JobRenewed,
    JobScheduled,
    JobSkipped,
    JobStarted,
    JobSucceeded,
    Missed,
)
from calliope.domain.jobs.schedule import Cron, Every, Once, Schedule
from calliope.domain.reacting.foreign_events import is_own
from calliope.event import event
from calliope.events.recorded_event import RecordedEvent
from calliope.events.values.changes import first_change


@event("calliope.job")
@dataclass(frozen=True)
class Job:
    """The state of a job. It is also saved as a snapshot, so that loading a job does not read every run.

    Retention deletes the events before these snapshots. So a change of the fields needs a new version and an upcaster.

    Attributes:
        job_id: identifies the job.
        task: the name of the function that runs.
        schedule: when it runs.
        missed: what happens to runs that were not started in time.
        data: the data for the function. Typed data are decoded if the scheduler has the task's function. Otherwise they
            are in their stored form, which `schedule` accepts too.
        since: only runs after this time are still to come; earlier ones were started, skipped, or before the job
            existed.
        version: the sequence number of the last event.
        cancelled: whether it was cancelled.
        running: the planned time of the run that was started and has not ended, or None.
        run_id: identifies this run, or None.
        runner: the scheduler that runs it, or None.
        succeeded: the number of successful runs.
        failed: the number of failed runs.
        error: the error of the last failed run, or None.
        stream_id: the stream of the job.
    """

    job_id: str
    task: str
    schedule: Schedule
    missed: Missed
    data: Any
    since: datetime
    version: int
    cancelled: bool = False
    running: datetime | None = None
    run_id: str | None = None
    runner: str | None = None
    succeeded: int = 0
    failed: int = 0
    error: str | None = None
    stream_id: str = ""

    @property
    def next_run(self) -> datetime | None:
        """When the next run is due; None if there is none or `problem` prevents it."""
        return None if self.cancelled or self.problem is not None else self.schedule.next_after(self.since)

    @property
    def problem(self) -> str | None:
        """Why this program cannot compute when the job runs, such as an unknown time zone; None if it can."""
        try:
            if isinstance(self.schedule, Cron):
                self.schedule.check()
        except (ValueError, ModuleNotFoundError) as error:
            return str(error)
        return None

    @property
    def will_run(self) -> bool:
        """Whether further runs will come, here or in a program that can compute their times."""
        return not self.cancelled and (self.problem is not None or self.next_run is not None)

    @property
    def is_open(self) -> bool:
        """Whether the job is running or will run."""
        return self.running is not None or self.will_run

    def plan(self, now: datetime, late: timedelta) -> NextAction:
        """Return what to do now about a job that is not running.

        Args:
            now: the time.
            late: a run that has been due for longer than this counts as missed.
        """
        due = self.next_run
        if due is None or due > now:
            return NextAction(wait_until=due)
        if self.missed == "all" or due >= now - late:
            return NextAction(start=due)
        latest = self.schedule.last_until(now) or due
        if self.missed == "once":
            return NextAction(start=latest)
        if latest >= now - late:  # the runs before it were missed, this one was not
            return NextAction(start=latest)
        return NextAction(skip_through=latest)

    def follows(self, schedule: Schedule) -> bool:
        """Return whether the job already has this schedule. An interval without a start continues the current one."""
        match schedule, self.schedule:
            case Every(interval, start), Every(own_interval, own_start):
                is_same = interval == own_interval and (start is None or _is_same_instant(start, own_start))
            case Once(at), Once(own_at):
                is_same = _is_same_instant(at, own_at)
            case _:
                is_same = schedule == self.schedule
        return is_same and not self._lacks_runs

    def is_as(self, scheduled: JobScheduled) -> bool:
        """Return whether recording an event would change nothing."""
        same = replace(scheduled, data=None) == JobScheduled(
            self.job_id, self.task, self.schedule, self.missed, self.since, None
        )
        return same and not self._lacks_runs and first_change(scheduled.data, self.data) is None

    @property
    def _lacks_runs(self) -> bool:
        """Whether cancelling took runs away. A single run that had started must not happen a second time."""
        return self.cancelled and not (isinstance(self.schedule, Once) and self.schedule.next_after(self.since) is None)


@dataclass(frozen=True)
class NextAction:
    """What to do next. At most one attribute is set.

    Attributes:
        start: the run to start.
        skip_through: the last run to skip.
        wait_until: when to check again.
    """

    start: datetime | None = None
    skip_through: datetime | None = None
    wait_until: datetime | None = None


_ENDED: dict[str, Any] = {"running": None, "run_id": None, "runner": None}


def _is_same_instant(time: datetime, other: datetime | None) -> bool:
    """Subtract, because with `==` a time in a skipped or repeated hour differs from all times of other zones."""
    return other is not None and not time - other


def job_of(records: Iterable[RecordedEvent[JobEvent]], job: Job | None = None) -> Job | None:
    """Return a job after further records of its stream. Records that it already includes change nothing."""
    for record in records:
        if job is None or record.sequence_number > job.version:
            job = _after(job, record)
    return job


def _after(job: Job | None, record: RecordedEvent[JobEvent]) -> Job | None:
    if not is_own(record):
        return None if job is None else replace(job, version=record.sequence_number)
    event = record.data
    if job is not None:
        return replace(job, version=record.sequence_number, **_changes(job, event))
    if not isinstance(event, JobScheduled):
        raise ValueError(f"the stream of job {event.job_id!r} must begin with JobScheduled, not {type(event).__name__}")
    return Job(event.job_id, version=record.sequence_number, stream_id=record.stream_id, **_scheduled(event))


def _scheduled(event: JobScheduled) -> dict[str, Any]:
    return {
        "task": event.task,
        "schedule": event.schedule,
        "missed": event.missed,
        "data": event.data,
        "since": event.since,
    }


def _changes(job: Job, event: JobEvent) -> dict[str, Any]:
    match event:
        case JobScheduled():
            return {**_scheduled(event), "cancelled": False}
        case JobCancelled():
            return {"cancelled": True}
        case JobStarted(_, run_id, planned, runner):
            return {"running": planned, "run_id": run_id, "runner": runner, "since": max(planned, job.since)}
        case JobRenewed(_, runner):
            return {"runner": runner}
        case JobSucceeded():
            return {**_ENDED, "succeeded": job.succeeded + 1}
        case JobFailed(_, _, error):
            return {**_ENDED, "failed": job.failed + 1, "error": error}
        case JobSkipped(_, through):
            return {"since": through}
        case _:
            raise TypeError(f"{event!r} is not an event of a job")
