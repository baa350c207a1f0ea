"""`PostgresHistory`: detects, in a running process, that the server has lost its last commits.

A server that does not wait for its disk (`durability="relaxed"`) loses its last commits when it crashes, and a standby
that takes over may never have received them. Running processes have already seen these events, and the server gives
their positions to new ones. Once another process has written, comparing positions detects nothing. So this class keeps
a mark of each recent write, and every new connection compares the marks with the journal.

Invariant: a position is marked before a live reader learns of it, whether from the tail or from a page.

Invariant: a connection compares before it is used. So the marks are never a mix of lost events and their successors.
"""

import threading
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from typing import Final
from weakref import WeakSet

from calliope.stores.notes import EPOCHS_ID
from calliope.stores.postgres.client.rows import fetched
from calliope.stores.postgres.reading.marks import Mark
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.record import StoredRecord, decode_plain

MARKS_MAX = 16_384
"""The number of writes that are remembered."""

FIRST_MARKS_MAX = 256
"""The number of earlier writes that are marked when a journal opens."""

_POSITION: Final = 0

_ROW_AT = (
    'SELECT position, sequence_number, "timestamp", event_count FROM event WHERE position >= %(position)s'
    " ORDER BY position LIMIT 1"
)
_REPLICATED_AT = (  # see `decode_attributes`
    "SELECT 1 FROM event WHERE position = %(position)s AND substr(attributes, 1, 1)"
    " IN (decode('95', 'hex'), decode('97', 'hex'), decode('98', 'hex'))"
)


class PostgresHistory:
    """Remembers the last writes of all processes. Any thread may use it.

    Args:
        reader: reads on the first connection.
        head: the journal's highest position.

    Attributes:
        losses: for each loss, the last position that still existed. The list only grows.
    """

    def __init__(self, reader: PostgresReader, head: int) -> None:
        self.losses: list[int] = []
        self._marks = deque(reader.marks.newest(0, head, FIRST_MARKS_MAX), MARKS_MAX)
        self._head = self._first_head = head  # only a restore lets a new epoch begin before the first head
        self._epochs = _epochs(reader)
        self._compared = WeakSet([reader])
        self._lock = threading.Lock()  # never held during I/O: one connection may hang while the others work

    def compare(self, reader: PostgresReader) -> int:
        """Look for a loss if the connection is new, or its standby was behind. Return the number of losses so far."""
        if reader not in self._compared:
            with self._lock:
                losses, marks, head = len(self.losses), list(self._marks), self._head
            found = reader.head()
            # A standby may only be a moment behind. Only another event at a marked position proves a loss there.
            is_behind = reader.connection.is_to_standby and found < head
            left = _last_position_left(reader, marks[: bisect_left(marks, (found + 1,))] if is_behind else marks, found)
            # Replicated events that have all come back can hide a loss before the oldest mark, but not their epoch.
            epochs = _epochs(reader)
            starts = [start for name, start in epochs.items() if name not in self._epochs and start < self._first_head]
            left = min([left, *starts])
            if is_behind and left == found:
                return len(self.losses)
            with self._lock:
                if left < head and losses == len(self.losses):  # otherwise another thread has found the same loss
                    self._go_back(left)
                    self._epochs = epochs
                self._compared.add(reader)
        return len(self.losses)

    def prepare(self, reader: PostgresReader) -> int:
        """Like `compare`. Also let the reader's next pages bring the marks that `mark_through` will need."""
        losses = self.compare(reader)
        reader.marks.marked = self._head
        return losses

    @property
    def marked(self) -> int:
        """The position up to which writes are marked."""
        return self._head

    def left_of(self, position: int, losses: int) -> int:
        """Return the last position that is left of one that was read after that many losses."""
        return min([position, *self.losses[losses:]])

    def mark(self, records: Sequence[StoredRecord], losses: int) -> None:
        """Remember records that were read or written after that many losses."""
        if records:
            marks = [(record.position, record.sequence_number, record.timestamp) for record in records]
            self._add(marks, records[-1].position, losses)

    def mark_through(self, reader: PostgresReader, head: int, losses: int) -> None:
        """Remember the writes up to a position without reading their payloads."""
        if self.compare(reader) == losses and head > self._head:  # a standby may have caught up during the read
            self._add(reader.marks.newest(self._head, head, MARKS_MAX), head, losses)

    def _add(self, marks: list[Mark], head: int, losses: int) -> None:
        with self._lock:
            if head > self._head and losses == len(self.losses):
                self._marks.extend(marks[bisect_left(marks, (self._head + 1,)) :])
                self._head = head

    def _go_back(self, position: int) -> None:
        while self._marks and self._marks[-1][_POSITION] > position:
            self._marks.pop()
        self._head, self._first_head = position, min(self._first_head, position)
        self.losses.append(position)


def _epochs(reader: PostgresReader) -> dict[int, int]:
    """Return the start of each epoch that a node has begun, by its name; see `calliope/streams/epochs.py`."""
    note = reader.snapshot(EPOCHS_ID, 0)
    return {name: start for start, name in decode_plain(note.payload)[1:]} if note and note.payload else {}


def _last_position_left(reader: PostgresReader, marks: list[Mark], head: int) -> int:
    def is_lost(mark: Mark) -> bool:
        return mark[_POSITION] > head or _has_successor(reader, *mark)

    first_lost = bisect_left(marks, True, key=is_lost) if marks and is_lost(marks[-1]) else len(marks)
    if first_lost and fetched(reader.connection, _REPLICATED_AT, {"position": marks[first_lost - 1][_POSITION]}):
        # That event may have arrived again, so it proves nothing about the earlier ones.
        after, last = marks[0][_POSITION] - 1, marks[first_lost - 1][_POSITION]
        rows = reader.marks.newest(after, last, MARKS_MAX)
        suspects = (index for index in range(first_lost) if not _is_among(marks[index], rows))
        first_lost = next((index for index in suspects if is_lost(marks[index])), first_lost)
    if first_lost == len(marks):
        return head
    if first_lost:
        return marks[first_lost - 1][_POSITION]
    return 0  # nothing tells where the loss starts, and readers must rather repeat events than miss them


def _is_among(mark: Mark, rows: list[Mark]) -> bool:
    """Return whether a marked event is in one of these rows. Each row has the mark of its last event."""
    index = bisect_left(rows, mark[:1])
    return any((number - (last - mark[_POSITION]), time) == mark[1:] for last, number, time in rows[index : index + 1])


def _has_successor(reader: PostgresReader, position: int, sequence_number: int, timestamp: int) -> bool:
    """Return whether another event has this position now. A missing row was removed or is damage; it is not a loss."""
    for last, last_number, row_timestamp, count in fetched(reader.connection, _ROW_AT, {"position": position}):
        is_same = (last_number - (last - position), row_timestamp) == (sequence_number, timestamp)
        return last - count < position and not is_same and not reader.was_removed(position)
    return False
