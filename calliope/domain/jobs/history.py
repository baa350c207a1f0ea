"""`PastRun`: what the events of a job say about one of its runs, so that the run can begin again as it was.

`Job` cannot hold these facts. Its snapshots replace deleted events, and a release can read only snapshots with its own
fields. So they are read from the events, which is necessary only after an interruption or a failure.
"""

from dataclasses import dataclass
from datetime import datetime

from calliope.domain.jobs.events import (
    JobCall,
    JobCancelled,
    JobEvent,
    JobFailed,
    JobRenewed,
    JobScheduled,
    JobStarted,
    JobSucceeded,
)
from calliope.domain.jobs.job import Job
from calliope.events.recorded_event import RecordedEvent


@dataclass
class PastRun:
    """A run that was started.

    Attributes:
        id: the `JobRun.id`; empty if the start of the run was not read.
        call: the task and data with which it began; None if the events that were read do not show them.
        resumptions: how often it began again, minus its clean stops; at least -1.
        is_cancelled: whether `cancel` forbids that it begins again.
        failed_attempts: how many attempts have failed and were followed by another, also before a resumption.
        error: the error of the last such attempt, or None.
    """

    id: str = ""
    call: JobCall | None = None
    resumptions: int = 0
    is_cancelled: bool = False
    failed_attempts: int = 0
    error: str | None = None


@dataclass(frozen=True)
class FailedRun:
    """A run that has failed, and was not repeated since.

    Attributes:
        run: how it began.
        planned: when it was due.
        ended: when it failed.
        error: its last error.
    """

    run: PastRun
    planned: datetime
    ended: datetime
    error: str


class History:
    """Follows the events of a job from any point of its stream to its end.

    Attributes:
        last: the last run.
        failed: the failed runs, the oldest first.
    """

    def __init__(self) -> None:
        self.last = PastRun()  # the first events may belong to a run that began before them
        self.failed: list[FailedRun] = []
        self._call: JobCall | None = None

    def add(self, record: RecordedEvent[JobEvent]) -> None:
        """Take the next event into account."""
        match event := record.data:
            case JobScheduled():
                if self._call is None:
                    self._began_with(event.replaced)
                self._call = JobCall(event.task, event.data)
                self.last.is_cancelled = False
            case JobStarted(repeats=None):
                self.last = PastRun(event.run_id, self._call)
            case JobStarted(repeats=repeats) if repeats is not None:
                self.last = PastRun(repeats.id, repeats.call)
                self.failed = [each for each in self.failed if each.run.id != repeats.id]
            case JobRenewed(resumptions=int(resumptions)):
                self.last.resumptions = resumptions
            case JobRenewed(error=str(error)):
                self.last.failed_attempts += 1
                self.last.error = error
            case JobCancelled(ends_run=True):
                self.last.is_cancelled = True
            case JobFailed():
                self.failed.append(FailedRun(self.last, event.planned, record.timestamp, event.error))
                self.last = PastRun(call=self._call)
            case JobSucceeded():
                self.last = PastRun(call=self._call)

    def end_at(self, job: Job) -> None:
        """Note that all events up to this state of the job were added."""
        if self._call is None:  # none of them has changed the job
            self._began_with(JobCall(job.task, job.data))

    def _began_with(self, call: JobCall | None) -> None:
        for run in (self.last, *(each.run for each in self.failed)):
            run.call = run.call or call
