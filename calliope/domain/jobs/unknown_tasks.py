"""`UnknownTasks`: finds out whether a job waits because no running scheduler has its task.

Schedulers with different tasks may share a name, so a task that one of them lacks is no fault. A scheduler that has
left a due job to the others in vain stores its own tasks in a note. A task is *unknown* if each running scheduler has
such a note, and none lists it. So a healthy system writes nothing.
"""

import logging
from collections.abc import Collection
from dataclasses import dataclass
from typing import NoReturn

from calliope.domain.jobs.data import call_of, task_and_data
from calliope.domain.jobs.job import Job
from calliope.domain.reacting.agenda import Agenda
from calliope.domain.reacting.crew import skills_of
from calliope.domain.reacting.own_streams import reserved_name
from calliope.domain.reacting.workers import living_members
from calliope.errors import CalliopeError
from calliope.event import event
from calliope.flow import Clock
from calliope.journal import Journal
from calliope.runtime.instants import MicrosecondClock, microseconds_of

UNKNOWN_SECONDS = 10.0
"""How long a scheduler leaves a due job to the others, before it asks whether any of them has the task."""

_JOBS_AT_ONCE = 256

_logger = logging.getLogger(__name__)


@event("calliope.job.tasks")
@dataclass(frozen=True)
class KnownTasks:
    """The note with the tasks of all schedulers of one crew."""

    tasks: tuple[str, ...]


async def known_tasks(journal: Journal, name: str) -> set[str] | None:
    """Return the tasks of all running schedulers of a name; None if none runs, or one has not listed its tasks."""
    crews, found = {skills_of(member) for member in await living_members(journal, "job", name)}, set[str]()
    for skills in crews:
        if (note := await journal.snapshots.load_snapshot(_note_id(name, skills), KnownTasks)) is None:
            return None
        found.update(note.state.tasks)
    return found if crews else None


class UnknownTasks:
    """Watches the jobs whose tasks one scheduler lacks.

    Args:
        journal: the journal with the notes.
        name: the name of the scheduler.
        member: its name in its crew.
        tasks: the names of its tasks.
        wall_clock: the clock that schedules refer to.
        clock: measures the pauses.
    """

    def __init__(
        self,
        journal: Journal,
        name: str,
        member: str,
        tasks: Collection[str],
        wall_clock: MicrosecondClock,
        clock: Clock,
    ) -> None:
        self._journal = journal
        self._name = name
        self._note_id = _note_id(name, skills_of(member))
        self._tasks = frozenset(tasks)
        self._now = wall_clock
        self._agenda: Agenda[str] = Agenda(wall_clock, clock)
        self._lacked: dict[str, str] = {}  # the task of each job in the agenda
        self._reported: set[str] = set()

    def note(self, job_id: str, job: Job | None) -> None:
        """Take a new state of a job into account."""
        if self._lacked.pop(job_id, None) is not None:
            self._agenda.discard(job_id)
        if job is None or job.task in self._tasks or (task := task_and_data(call_of(job))[0]) in self._tasks:
            return
        if (due := job.running or job.next_run) is not None and task not in self._reported:
            self._lacked[job_id] = task
            self._agenda.put(job_id, max(microseconds_of("next run", due), self._now()) + int(UNKNOWN_SECONDS * 1e6))

    async def run(self) -> NoReturn:
        """List this scheduler's tasks when a job has waited, and log each unknown task once, until cancelled."""
        while True:
            waiting = {self._lacked.pop(job_id): job_id for job_id in await self._agenda.next_due(_JOBS_AT_ONCE)}
            try:
                await self._report({task: job_id for task, job_id in waiting.items() if task not in self._reported})
            except CalliopeError as error:  # operators still see that the job is overdue
                _logger.debug("scheduler %r cannot find out which tasks the others have: %s", self._name, error)

    async def _report(self, waiting: dict[str, str]) -> None:
        if not waiting:
            return
        snapshots = self._journal.snapshots
        if await snapshots.load_snapshot(self._note_id, KnownTasks) is None:
            await snapshots.save_snapshot(self._note_id, KnownTasks(tuple(sorted(self._tasks))), sequence_number=1)
        # Each crew reads after its own write, so the last one sees the notes of all.
        if (known := await known_tasks(self._journal, self._name)) is None:
            return
        for task in sorted(waiting.keys() - known):
            self._reported.add(task)
            _logger.warning(
                "job %r is overdue, because no running scheduler %r has its task %r. Start one that has it, or cancel"
                " the jobs of this task",
                *(waiting[task], self._name, task),
            )


def _note_id(name: str, skills: str) -> str:
    return f"{reserved_name('job-tasks', name)}:{skills}"
