"""`HeldBack`: the entries from one peer that wait for a past that the peer has only named."""

from collections import deque
from collections.abc import Sequence

from calliope.stores.versioned import LogEntry
from replication.core.messages import Entries, EntriesAfter, Past

Step = Past | Sequence[LogEntry]

STEP_BYTES = 128
"""What each entry, and each log of a past, counts besides its content."""


class HeldBack:
    """A queue of pasts and runs of entries, in the order of the peer's log.

    Each past keeps its place. With one past for a whole message, two peers whose backlogs interleave would each wait
    for entries that the other one holds back.

    Attributes:
        steps: each with the time of its arrival. Between two inputs of the core, the first is a past that is missing.
        byte_count: about their size.
        last_numbers: for each log, the last entry that was added since the queue was empty.
    """

    __slots__ = ("byte_count", "last_numbers", "steps")

    def __init__(self) -> None:
        self.steps: deque[tuple[float, Step]] = deque()
        self.byte_count = 0
        self.last_numbers: dict[str, int] = {}

    def add(self, now: float, message: Entries) -> None:
        """Append the entries of a message, and its pasts between them."""
        start = 0
        for past in message.pasts if type(message) is EntriesAfter else ():
            self._append_entries(now, message.entries[start : past.index])
            self._append(now, past)
            start = max(start, past.index)
        self._append_entries(now, message.entries[start:])

    def pop(self) -> None:
        """Remove the first step."""
        self.byte_count -= _size_of(self.steps.popleft()[1])
        if not self.steps:
            self.last_numbers.clear()

    def clear(self) -> None:
        """Drop everything."""
        self.steps.clear()
        self.last_numbers.clear()
        self.byte_count = 0

    def _append_entries(self, now: float, entries: Sequence[LogEntry]) -> None:
        if entries:
            self._append(now, entries)
            for entry in entries:
                self.last_numbers[entry.log_id] = entry.number

    def _append(self, now: float, step: Step) -> None:
        self.steps.append((now, step))
        self.byte_count += _size_of(step)


def _size_of(step: Step) -> int:
    if isinstance(step, Past):
        return STEP_BYTES * (1 + len(step.vector))
    return sum([STEP_BYTES + len(entry.body) for entry in step])
