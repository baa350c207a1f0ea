"""Finds the commands, deadlines and events inside Calliope's own events that some code must read again, and cannot.

Invariant: it remembers only unreadable values, and only until their process or receptor is done with them.
"""

from collections.abc import Callable
from typing import Any, get_args

from calliope.domain.processes import events as of_process
from calliope.domain.processes.open_work import OpenWork
from calliope.domain.reacting.carried import Carried, as_record
from calliope.domain.reacting.parked_events import EventSkipped
from calliope.domain.receptors.events import ReceptorParked, ReceptorRetried
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.stores.record import StoredRecord

_TYPES = (*get_args(of_process.ProcessEvent), ReceptorParked, ReceptorRetried, EventSkipped)


async def unreadable_carried(
    journal: Journal, prefix: str, until: int, is_readable: Callable[[StoredRecord], bool]
) -> list[StoredRecord]:
    """Return these values in the order of the journal, each as a record with the position of the event that has it."""
    processes: dict[str, _Process] = {}
    parked: dict[tuple[str, str], RecordedEvent[Any]] = {}  # by the receptor's stream and the command's id
    skipped: set[int] = set()
    async for record in journal.records(until=until, prefix=prefix, types=_TYPES, skip_removed=True):
        event, stream_id = record.data, record.stream_id
        fails = (value := _value_in(event)) is not None and not is_readable(as_record(value, record))
        if isinstance(event, ReceptorParked):
            if fails:
                parked[stream_id, event.command_id] = record
        elif isinstance(event, ReceptorRetried):
            parked.pop((stream_id, event.command_id), None)
        elif isinstance(event, EventSkipped):
            if parked and stream_id.startswith("calliope:parked:receptor:"):
                skipped.add(event.position)
        elif fails or stream_id in processes:
            (process := processes.setdefault(stream_id, _Process())).add(record, fails=fails)
            if not process.unreadable:
                del processes[stream_id]
    found = [each for process in processes.values() for each in process.unreadable]
    found += [each for each in parked.values() if each.position not in skipped]
    found.sort(key=lambda record: record.position)
    return [as_record(value, record) for record in found if (value := _value_in(record.data)) is not None]


class _Process(OpenWork):
    """A process from its first unreadable value on.

    Attributes:
        unreadable: the records with such values that it will read again.
    """

    __slots__ = ("unreadable",)

    def __init__(self) -> None:
        super().__init__()
        self.unreadable: list[RecordedEvent[Any]] = []

    def add(self, record: RecordedEvent[Any], *, fails: bool) -> None:
        """Apply the next record."""
        self.note(record)
        self.unreadable = list(filter(self._reads_again, [*self.unreadable, record] if fails else self.unreadable))

    def _reads_again(self, record: RecordedEvent[Any]) -> bool:
        match event := record.data:
            case of_process.CommandDecided():
                return event.command_id in self.undelivered
            case of_process.DeadlineSet():
                return event.deadline_id in self.deadlines
        return not self.completed  # its state is computed from the events that it has received


def _value_in(event: object) -> Carried | None:
    match event:
        case of_process.CommandDecided(command=value) | ReceptorParked(command=value):
            return value
        case of_process.DeadlineSet(event=value) | of_process.EventReceived(event=value):
            return value
    return None
