"""`OpenWork`: the commands and deadlines that a process waits for. Its records show them without its functions."""

from collections import defaultdict
from math import inf
from typing import Any, get_args

from calliope.domain.processes import events as recorded
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal


class OpenWork:
    """What is left to do for one process.

    Attributes:
        completed: whether it has ended.
        undelivered: the commands that wait for an answer, by id, in order.
        deadlines: the deadlines that it waits for, by id.
        parked: the reason why its next command is not delivered, or None.
    """

    __slots__ = ("completed", "deadlines", "parked", "undelivered")

    def __init__(self) -> None:
        self.completed = False
        self.undelivered: dict[str, RecordedEvent[recorded.CommandDecided]] = {}
        self.deadlines: dict[str, RecordedEvent[recorded.DeadlineSet]] = {}
        self.parked: str | None = None

    @property
    def is_open(self) -> bool:
        """Whether it has commands or deadlines left, so that it continues without a further event."""
        return bool(self.undelivered or self.deadlines)

    def note(self, record: RecordedEvent[Any]) -> None:
        """Apply the next record. A reached deadline only has an effect when its event is received."""
        match event := record.data:
            case recorded.EventReceived(deadline_id=str(deadline_id)):
                self.deadlines.pop(deadline_id, None)
            case recorded.CommandDecided():
                self.undelivered[event.command_id] = record
            case recorded.CommandDelivered() | recorded.CommandRejected() | recorded.CommandSkipped():
                self.undelivered.pop(event.command_id, None)
                self.parked = None
            case recorded.DeadlineSet():
                self._forget_deadline(event.name)
                self.deadlines[event.deadline_id] = record
            case recorded.DeadlineCancelled():
                self._forget_deadline(event.name)
            case recorded.ProcessCompleted():
                self.completed = True
                self.deadlines.clear()
            case recorded.CommandParked() if event.command_id in self.undelivered:
                self.parked = event.error
            case recorded.CommandRetried():
                self.parked = None

    def _forget_deadline(self, name: str) -> None:
        self.deadlines = {key: record for key, record in self.deadlines.items() if record.data.name != name}


async def next_process(journal: Journal) -> float:
    """Return when the next of all processes is due, in seconds since 1970; 0: now; infinity: never."""
    processes = defaultdict[str, OpenWork](OpenWork)
    async for record in journal.records(
        prefix="calliope:process:", types=get_args(recorded.ProcessEvent), skip_removed=True
    ):
        (work := processes[record.stream_id]).note(record)
        if not work.is_open:
            del processes[record.stream_id]
    if any(work.undelivered and work.parked is None for work in processes.values()):
        return 0.0
    deadlines = [record.data for work in processes.values() for record in work.deadlines.values()]
    return min([each.due.timestamp() for each in deadlines], default=inf)
