"""`stalls_of`: the jobs that make no progress, although no run of theirs has failed yet."""

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from calliope.domain.jobs.job import Job
from calliope.domain.jobs.streams import JobStreams
from calliope.domain.jobs.unknown_tasks import known_tasks
from calliope.domain.reacting.workers import living_members
from calliope.errors import CorruptRecordError, UnreadableEventError
from calliope.inspection.jobs import KnownJob, open_jobs_of
from calliope.journal import Journal
from calliope.runtime.instants import datetime_of

OVERDUE = timedelta(minutes=1)
"""How long a due run may wait without a known reason, before it is shown as overdue."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Stall:
    """Why a job makes no progress.

    Attributes:
        scheduler: the name of its scheduler.
        job_id: the job.
        since: when its run was due.
        kind: "retrying": attempts of the run have failed. "unknown task": no running scheduler has the task.
            "overdue": the run has not begun for another reason, such as a backlog.
        state: the same in words.
        error: the error of the last failed attempt, or None.
    """

    scheduler: str
    job_id: str
    since: datetime
    kind: Literal["retrying", "unknown task", "overdue"]
    state: str
    error: str | None = None


async def all_stalls(journal: Journal, schedulers: Iterable[str]) -> tuple[list[Stall], int]:
    """Return the stalls of some schedulers, and how many jobs were read for them."""
    stalls, count = list[Stall](), 0
    for name in schedulers:
        try:
            jobs = await open_jobs_of(journal, name)
            stalls += await stalls_of(journal, jobs)
        except (CorruptRecordError, UnreadableEventError) as error:  # it must not hide what else is stuck
            _logger.warning("the jobs of scheduler %r cannot be checked, because of a record: %s", name, error)
        else:
            count += len(jobs)
    return stalls, count


async def stalls_of(journal: Journal, jobs: Iterable[KnownJob]) -> list[Stall]:
    """Return a stall for each of these jobs that has one. Those with a known reason come first, then the oldest."""
    now, due = datetime_of(journal.now()), dict[str, list[tuple[Job, datetime]]]()
    for known in jobs:
        if (since := known.job.running or known.job.next_run) is not None and since <= now:
            due.setdefault(known.scheduler, []).append((known.job, since))
    found = list[Stall]()
    for name, waiting in due.items():
        streams, has_workers = JobStreams(journal, name), bool(await living_members(journal, "job", name))
        tasks = await known_tasks(journal, name)
        for job, since in waiting:
            if tasks is not None and job.task not in tasks:
                found.append(Stall(name, job.job_id, since, "unknown task", "overdue: no worker knows this task"))
            elif job.running is not None:
                if count := (run := await streams.unfinished_run(job)).failed_attempts:
                    state = f"retrying, {count} attempt{'s' * (count > 1)} failed"
                    found.append(Stall(name, job.job_id, since, "retrying", state, run.error))
            elif now - since > OVERDUE:
                reason = "no worker has begun it" if has_workers else "no worker runs its scheduler"
                found.append(Stall(name, job.job_id, since, "overdue", f"overdue: {reason}"))
    return sorted(found, key=lambda stall: (stall.kind == "overdue", stall.since))
