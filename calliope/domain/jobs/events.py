"""The events of scheduled jobs. Each job has its own stream, `calliope:job:<name>:<job id>`."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from calliope.domain.jobs.schedule import Cron, Every, Once
from calliope.event import event

Missed = Literal["once", "all", "skip"]
"""What happens to runs that were not started in time: the latest one runs, all of them run, or none does."""


@dataclass(frozen=True)
class JobCall:
    """What a run calls: the name of a function, and the data for it."""

    task: str
    data: Any


@dataclass(frozen=True)
class RepeatedRun:
    """A failed run that begins again: its `JobRun.id`, and what it called."""

    id: str
    call: JobCall


@event("calliope.job.scheduled")
@dataclass(frozen=True)
class JobScheduled:
    """A job was scheduled or changed.

    Attributes:
        job_id: the job.
        task: the name of the function that runs.
        schedule: when it runs.
        missed: what happens to missed runs.
        since: runs up to this time do not count.
        data: the data for the function; `data.py` describes the stored form of typed data.
        replaced: the task and data until now, if retention may delete the event that has them.
        home: the `home` of a single job. `home.py` says where that of a repeating job is.
    """

    job_id: str
    task: str
    schedule: Once | Every | Cron
    missed: Missed
    since: datetime
    data: Any = None
    replaced: JobCall | None = None
    home: str | None = None


@event("calliope.job.cancelled")
@dataclass(frozen=True)
class JobCancelled:
    """A job was cancelled: no further runs start.

    Attributes:
        job_id: the job.
        ends_run: whether the run under way is given up if it is interrupted.
    """

    job_id: str
    ends_run: bool = False


@event("calliope.job.started")
@dataclass(frozen=True)
class JobStarted:
    """A run was started.

    Attributes:
        job_id: the job.
        run_id: identifies the run, also when another scheduler starts it again.
        planned: when the run was due.
        runner: the scheduler that runs it; empty if any scheduler may take it at once.
        repeats: the failed run that this one repeats, if any.
    """

    job_id: str
    run_id: str
    planned: datetime
    runner: str
    repeats: RepeatedRun | None = None


@event("calliope.job.renewed")
@dataclass(frozen=True)
class JobRenewed:
    """A run continues, also after a failed attempt, or another scheduler has started it again.

    Attributes:
        job_id: the job.
        runner: the scheduler that runs it now.
        resumptions: how often the run has begun again, minus its clean stops; None: as before. So it is -1 while a run
            that was never killed waits after a clean stop.
        error: the error of an attempt that has just failed, if the run is tried again.
    """

    job_id: str
    runner: str
    resumptions: int | None = None
    error: str | None = None


@event("calliope.job.succeeded")
@dataclass(frozen=True)
class JobSucceeded:
    """A run ended without an error."""

    job_id: str
    planned: datetime


@event("calliope.job.failed")
@dataclass(frozen=True)
class JobFailed:
    """A run failed at every attempt, or was interrupted and does not begin again.

    Attributes:
        job_id: the job.
        planned: when the run was due.
        error: the last error.
        attempts: the number of attempts.
    """

    job_id: str
    planned: datetime
    error: str
    attempts: int


@event("calliope.job.skipped")
@dataclass(frozen=True)
class JobSkipped:
    """Missed runs were skipped, as the job's `missed` policy demands.

    Attributes:
        job_id: the job.
        through: the last skipped run.
    """

    job_id: str
    through: datetime


JobEvent = JobScheduled | JobCancelled | JobStarted | JobRenewed | JobSucceeded | JobFailed | JobSkipped
