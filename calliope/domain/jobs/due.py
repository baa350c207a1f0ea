"""When timers and jobs are due, from the journal alone: in seconds since 1970; 0: now; infinity: never."""

from math import inf

from calliope.domain.jobs.streams import JobStreams
from calliope.domain.jobs.timer_events import TimerCancelled, TimerEvent, TimerFired, TimerSet
from calliope.domain.reacting.own_streams import name_and_key
from calliope.journal import Journal


async def next_timer(journal: Journal) -> float:
    """Return when the next timer of any set fires."""
    times: dict[str, float] = {}
    types = TimerSet, TimerCancelled, TimerFired
    async for record in journal.records(types=types, event_type=TimerEvent, skip_removed=True):
        if isinstance(record.data, TimerSet):
            times[record.stream_id] = record.data.due.timestamp()
        else:
            times.pop(record.stream_id, None)
    return min(times.values(), default=inf)


async def next_job(journal: Journal) -> float:
    """Return when the next job of any scheduler runs."""
    due = inf
    for name in {name_and_key(stream.stream_id)[0] async for stream in journal.streams("calliope:job:")}:
        for job in await JobStreams(journal, name).open_jobs():
            if job.running is not None:
                return 0.0
            if job.next_run is not None:
                due = min(due, job.next_run.timestamp())
    return due
