"""`failing_jobs`: the jobs whose last run has failed. It reads only recent failures, so that a web page can poll it."""

import logging
from collections import Counter
from datetime import timedelta

from calliope.domain.jobs.events import JobEvent, JobFailed, JobSucceeded
from calliope.domain.jobs.streams import JobStreams
from calliope.domain.reacting.foreign_events import own_stream
from calliope.errors import CorruptRecordError, UnreadableEventError
from calliope.events.recorded_event import RecordedEvent
from calliope.inspection.jobs import EXTRA_RUN, EndedRun, ended_run
from calliope.journal import Journal
from calliope.runtime.instants import datetime_of

FAILURES_MAX = 1_000
"""How many of the newest failed runs are searched."""

JOBS_MAX = 50
"""How many of their jobs are checked, for each scheduler."""

LAST_RUN_COUNTS = timedelta(days=1)
"""How long the failure of a job counts that will not run again. No later run would ever end that alarm."""

_logger = logging.getLogger(__name__)


async def failing_jobs(journal: Journal) -> list[EndedRun]:
    """Return the last run of each job if it has failed, the newest first. Leave out cancelled jobs and extra runs."""
    newest: dict[str, RecordedEvent[JobFailed]] = {}
    try:
        async for record in journal.newest_records(types=JobFailed, event_type=JobFailed).take(FAILURES_MAX):
            newest.setdefault(record.stream_id, record)
    except (CorruptRecordError, UnreadableEventError) as error:  # it must not hide what else is stuck
        _logger.warning("the search for failed jobs ended at a record that cannot be read: %s", error)
    found, checked = [], Counter[str]()
    for record in newest.values():
        run = ended_run(record)
        if EXTRA_RUN not in run.job_id and checked[run.scheduler] < JOBS_MAX:
            checked[run.scheduler] += 1
            if await _still_counts(journal, record, run):
                found.append(run)
    return found


async def _still_counts(journal: Journal, failure: RecordedEvent[JobFailed], run: EndedRun) -> bool:
    later = own_stream(journal, failure.stream_id, JobEvent).query(after=failure.sequence_number, skip_removed=True)
    try:
        if await later.filter(lambda event: isinstance(event, JobSucceeded)).take(1).run_collect():
            return False
        job = await JobStreams(journal, run.scheduler).load(run.job_id)
    except CorruptRecordError, UnreadableEventError:  # the failure is the last run that is known
        return True
    if job is None or job.cancelled:
        return False
    return job.is_open or datetime_of(journal.now()) - run.ended < LAST_RUN_COUNTS
