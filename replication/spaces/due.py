"""When a space has work to do by itself, so that the hub opens it in time.

The times come from the journal, not from the objects of the application. So they are complete even if the application
has not loaded its timers yet, or has just been stopped.
"""

from collections import defaultdict
from math import inf
from typing import get_args

from calliope.domain.jobs.streams import JobStreams
from calliope.domain.jobs.timer_events import TimerCancelled, TimerEvent, TimerFired, TimerSet
from calliope.domain.processes import events
from calliope.domain.reacting.own_streams import name_and_key
from calliope.journal import Journal
from crdts import LWWMap
from replication.keys.expiry_times import EXPIRY, as_expiry
from replication.keys.following.updates import EndOfPresent
from replication.spaces.nodes import SpaceNode


async def next_expiry(node: SpaceNode) -> float:
    """Return when the hub can delete the next key that expires, in seconds since 1970; infinity if there is none.

    With other members, a reopened node deletes a key only while devices are connected (`keys/expiring.py`). The space
    is open then anyway, and until then no replica returns the key.
    """
    due = inf
    if node.is_alone:
        updates = node.replicator.updates(prefix=EXPIRY, end_of_present=True)
        for update in await updates.take_while(lambda each: not isinstance(each, EndOfPresent)).run_collect():
            if not isinstance(update, EndOfPresent) and isinstance(update.value, LWWMap):
                due = min([due, *[expiry.time for expiry in map(as_expiry, update.value.value.values()) if expiry]])
    return due


async def next_work(journal: Journal) -> float:
    """Return when the next timer, job or process is due, in seconds since 1970; 0: now; infinity: never."""
    return min(await _next_timer(journal), await _next_job(journal), await _next_process(journal))


async def _next_timer(journal: Journal) -> float:
    times: dict[str, float] = {}
    types = TimerSet, TimerCancelled, TimerFired
    async for record in journal.records(types=types, event_type=TimerEvent, skip_removed=True):
        if isinstance(record.data, TimerSet):
            times[record.stream_id] = record.data.due.timestamp()
        else:
            times.pop(record.stream_id, None)
    return min(times.values(), default=inf)


async def _next_job(journal: Journal) -> float:
    due = inf
    for name in {name_and_key(stream.stream_id)[0] async for stream in journal.streams("calliope:job:")}:
        streams = JobStreams(journal, name)
        for job_id in (await streams.open_ids())[1]:
            job = await streams.load(job_id)
            if job is not None and job.running is not None:
                return 0.0
            if job is not None and job.is_open and job.next_run is not None:
                due = min(due, job.next_run.timestamp())
    return due


async def _next_process(journal: Journal) -> float:
    deadlines: defaultdict[str, dict[str, events.DeadlineSet]] = defaultdict(dict)  # by stream and name
    undelivered: set[tuple[str, str]] = set()  # stream and command
    parked: set[str] = set()
    async for record in journal.records(prefix="calliope:process:", types=_TYPES, skip_removed=True):
        stream = record.stream_id
        match event := record.data:
            case events.DeadlineSet():
                deadlines[stream][event.name] = event
            case events.DeadlineCancelled():
                deadlines[stream].pop(event.name, None)
            case events.EventReceived():  # a deadline that was only reached has not had its effect yet
                deadlines[stream] = {k: v for k, v in deadlines[stream].items() if v.deadline_id != event.deadline_id}
            case events.ProcessCompleted():
                deadlines.pop(stream, None)
            case events.CommandDecided():
                undelivered.add((stream, event.command_id))
            case events.CommandParked():
                parked.add(stream)
            case events.CommandRetried():
                parked.discard(stream)
            case _:  # delivered, rejected or skipped
                undelivered.discard((stream, event.command_id))
                parked.discard(stream)
    if any(stream not in parked for stream, _ in undelivered):
        return 0.0
    return min([each.due.timestamp() for named in deadlines.values() for each in named.values()], default=inf)


_TYPES = [kind for kind in get_args(events.ProcessEvent) if kind is not events.DeadlineReached]
