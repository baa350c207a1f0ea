"""`TimerStreams`: finds and loads the timers of a set."""

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from calliope.domain.jobs.looking_back import look_back
from calliope.domain.jobs.timer_events import TimerCancelled, TimerEvent, TimerFired, TimerSet
from calliope.domain.reacting.foreign_events import is_own, own_stream
from calliope.domain.reacting.own_streams import OwnStreams
from calliope.events.codec import UntypedEvent, stored_names
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Source
from calliope.journal import Journal
from calliope.streams.event_stream import EventStream

_TYPES = (TimerSet, TimerCancelled, TimerFired)


class TimerState(NamedTuple):
    """The current state of a timer.

    Attributes:
        stream: the stream for its next event.
        version: the version of that stream.
        last: the last event of the timer, or None.
    """

    stream: EventStream[TimerEvent]
    version: int
    last: RecordedEvent[Any] | None


class TimerStreams:
    """Finds, loads and follows the timers of a set.

    An earlier version could write a timer into the stream of an aggregate. Such a timer still counts, but its new
    events go to a stream of its own.

    Args:
        journal: the journal.
        name: the name of the set.
    """

    def __init__(self, journal: Journal, name: str) -> None:
        self._journal = journal
        self._own = OwnStreams(journal, "timer", name, _is_about)
        self.name = self._own.name

    async def stream(self, timer_id: str) -> EventStream[TimerEvent]:
        """Return the stream for a timer's events."""
        return own_stream(self._journal, await self._own.current(timer_id), TimerEvent)

    async def state(self, timer_id: str) -> TimerState:
        """Return the current state of a timer."""
        stream = await self.stream(timer_id)
        version = await stream.version()
        if version == 0:
            return TimerState(stream, 0, await self.last_among_others(timer_id))
        records = await stream.records(after=version - 1, skip_removed=True).run_collect()
        if not records:  # it had ended, and was deleted meanwhile
            return TimerState(stream, 0, None)
        if not is_own(records[-1]):
            records = await stream.records(skip_removed=True).run_collect() or records
        return TimerState(stream, records[-1].sequence_number, next(filter(is_own, reversed(records)), None))

    async def last_of_many(self, timer_ids: Collection[str], until: int) -> tuple[list[RecordedEvent[Any]], list[str]]:
        """Return the last events up to a position that one query finds, and the ids of the timers that need `state`."""
        missing, found = set(timer_ids), list[RecordedEvent[Any]]()

        def take(record: RecordedEvent[TimerEvent]) -> bool:
            timer_id = record.data.timer_id
            if timer_id not in missing or not self._own.is_named(record.stream_id, timer_id):
                return False
            missing.remove(timer_id)
            found.append(record)
            return True

        await look_back(self._journal, until, _TYPES, TimerEvent, missing, take)
        return found, sorted(missing)

    async def state_at(self, record: RecordedEvent[Any]) -> TimerState:
        """Return the state of a timer at the time when `record` was its last event."""
        stream = own_stream(self._journal, record.stream_id, TimerEvent)
        if record.stream_id != self._own.id_of(record.data.timer_id):
            stream = await self.stream(record.data.timer_id)
        return TimerState(stream, record.sequence_number if stream.stream_id == record.stream_id else 0, record)

    def live_records(self, after: int, types: Sequence[type] = _TYPES) -> Source[RecordedEvent[Any]]:
        """Yield the events of these timers after a position of the journal, then new ones, forever."""
        records = self._journal.live_records(after, types=types, event_type=TimerEvent, skip_removed=True)
        return records.filter(lambda record: self._own.is_named(record.stream_id, record.data.timer_id))

    def records(self, after: int, until: int) -> Source[RecordedEvent[Any]]:
        """Yield the events of these timers between two positions of the journal."""
        records = self._journal.records(after, until=until, types=_TYPES, event_type=TimerEvent, skip_removed=True)
        return records.filter(lambda record: self._own.is_named(record.stream_id, record.data.timer_id))

    async def last_among_others(self, timer_id: str) -> RecordedEvent[Any] | None:
        """Return the last event of a timer in a stream that belongs to the program, or None."""
        stream_id, found = self._own.former_id_of(timer_id), 0
        stream = self._journal.event_stream(stream_id, UntypedEvent)
        if not await stream.version():  # the id may be that of a replicated stream
            return None
        async for record in stream.records(skip_removed=True):
            if _is_about(record, timer_id):
                found = record.sequence_number
        if not found:
            return None
        records = self._journal.event_stream(stream_id, TimerEvent).records(after=found - 1, until=found)
        return await records.run_first()


_STORED_NAMES = stored_names(TimerEvent)


def _is_about(record: RecordedEvent[UntypedEvent], timer_id: str) -> bool:
    return record.type in _STORED_NAMES and record.data.data["timer_id"] == timer_id
