"""Records which events were removed, so that readers can tell their gaps from damage.

Neighbouring ranges of positions are joined, so a row of events follows each range. A stream has at most one row in
`stream_start`. So these tables grow with the events that are left, not with those that were removed.

The caller of each function has already started a transaction.
"""

from collections.abc import Iterable
from typing import cast

import apsw

from calliope.errors import EventsRemovedError
from calliope.stores.record import Selection
from calliope.stores.rows.removed_ranges import PositionRange, RemovedRanges
from calliope.stores.sqlite.schema import allow_removals, has_removals, selected_ids

RANGES_AT_ONCE = 64
"""How many ranges a reader fetches when it meets a gap."""

FEW_STREAMS = 256
"""Up to this number, selected streams are checked one by one. Above it, the removals are checked, newest first."""

_RANGES = "SELECT first, last FROM removed_range WHERE last >= ? ORDER BY last LIMIT ?"
_TAKE_RANGE = "DELETE FROM removed_range WHERE last = ? RETURNING first"
_START = (
    "INSERT INTO stream_start VALUES (?1, ?2, ?3)"
    " ON CONFLICT (stream) DO UPDATE SET removed_through = ?2, position = max(position, ?3)"
)
_SELECTED = "stream_id >= ?1 AND stream_id < ?2"
_MORE_STREAMS = f"SELECT 1 FROM stream WHERE {_SELECTED} LIMIT 1 OFFSET ?3"
_NEWEST_REMOVAL = (
    "SELECT stream_id, removed_through, position FROM {tables} ON stream.id = stream_start.stream"
    f" WHERE {_SELECTED} AND position > ?3 AND (?4 IS NULL OR kind = ?4) ORDER BY position DESC LIMIT 1"
)


def note_ranges(connection: apsw.Connection, ranges: Iterable[PositionRange]) -> None:
    """Record ranges of positions as removed, each joined with its neighbours."""
    allow_removals(connection)
    for first, last in ranges:
        start = connection.execute(_TAKE_RANGE, (first - 1,)).get or first
        next_first, next_last = connection.execute(_RANGES, (last, 1)).get or (None, None)
        end = next_last if next_first == last + 1 else last
        connection.execute("INSERT OR REPLACE INTO removed_range (first, last) VALUES (?, ?)", (start, end))


def note_start(connection: apsw.Connection, stream: int, through: int, position: int) -> None:
    """Record that a stream starts after a sequence number. Reads across streams must start at `position` or later."""
    allow_removals(connection)
    connection.execute(_START, (stream, through, position))


def removed_ranges(connection: apsw.Connection) -> RemovedRanges:
    """Return the ranges of removed positions. They are valid until the transaction ends."""

    def following(position: int) -> list[PositionRange]:
        if not has_removals(connection):
            return []
        return cast(list[PositionRange], connection.execute(_RANGES, (position, RANGES_AT_ONCE)).fetchall())

    return RemovedRanges(following)


def was_removed(connection: apsw.Connection, first: int, last: int) -> bool:
    """Return whether all positions from `first` to `last` were removed."""
    found = connection.execute(_RANGES, (last, 1)).get if has_removals(connection) else None
    return found is not None and found[0] <= first


def removed_through(connection: apsw.Connection, stream: int) -> int:
    """Return the sequence number of a stream's last removed event, or 0."""
    if not has_removals(connection):
        return 0
    return connection.execute("SELECT removed_through FROM stream_start WHERE stream = ?", (stream,)).get or 0


class RemovalCheck:
    """Rejects reads across streams that start before removed events.

    A check may visit many streams. So the next pages of a read are not checked again while nothing can have been
    removed: every removal counts as a write other than events.
    """

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._passed: object = None
        self._passed_after = 0

    def check(self, selection: Selection, after: int) -> None:
        """Check one read.

        Raises:
            EventsRemovedError: events of a selected stream were removed after the position.
        """
        if selection.skip_removed or not has_removals(self._connection):
            return
        execute, ids = self._connection.execute, selected_ids(selection)
        question = ids, selection.kind, execute("SELECT other_writes FROM meta").get
        if question == self._passed and after >= self._passed_after:
            return
        are_many = execute(_MORE_STREAMS, (*ids, FEW_STREAMS)).get
        tables = "stream_start CROSS JOIN stream" if are_many else "stream CROSS JOIN stream_start"
        removal = execute(_NEWEST_REMOVAL.format(tables=tables), (*ids, after, selection.kind)).get
        if removal is not None:
            raise EventsRemovedError(*removal)
        self._passed, self._passed_after = question, after
