"""Tells a reader which events were removed. Its tables may not exist unless the journal `has_removals`.

A reader asks after it has read its rows. The answer then includes every removal that the rows show.
"""

from calliope.errors import EventsRemovedError
from calliope.stores.postgres.additions import FORMAT_WITH_REMOVALS
from calliope.stores.postgres.client.rows import Connection, fetched, fetched_value
from calliope.stores.record import Selection
from calliope.stores.rows.removed_ranges import PositionRange, RemovedRanges

RANGES_MAX = 512
"""How many removed ranges are read at once."""

_RANGES = f"SELECT first, last FROM removed_range WHERE last >= %(position)s ORDER BY last LIMIT {RANGES_MAX}"
_BEFORE_ROW = (
    "SELECT coalesce(through, 0) FROM event LEFT JOIN removed_start USING (stream) WHERE event.position = %(position)s"
)


def has_removals(connection: Connection) -> bool:
    """Return whether events were ever removed from the journal."""
    return bool(fetched_value(connection, "SELECT format FROM journal") >= FORMAT_WITH_REMOVALS)


def removed_ranges(connection: Connection) -> RemovedRanges:
    """Return the ranges of removed positions."""

    def following(position: int) -> list[PositionRange]:
        return [(first, last) for first, last in fetched(connection, _RANGES, {"position": position})]

    return RemovedRanges(following)


def removed_before(connection: Connection, position: int) -> int | None:
    """Return the last removed sequence number in the stream of a row, or None if that row is gone too by now."""
    rows = fetched(connection, _BEFORE_ROW, {"position": position})
    return int(rows[0][0]) if rows else None


def check_not_removed(connection: Connection, selection: Selection, after: int) -> None:
    """Raise `EventsRemovedError` if a selected stream lost events after a position, unless the selection skips them.

    A stream that is being deleted counts as deleted, unless it got a new event meanwhile.
    """
    if selection.skip_removed:
        return
    of_stream = "" if selection.stream_id is None else " AND stream_id = %(stream_id)s"
    of_stream += "" if selection.kind is None else " AND kind = %(kind)s"
    rows = fetched(
        connection,
        "SELECT stream_id, through, position FROM removed_start JOIN stream ON id = removed_start.stream"
        f" WHERE position > %(after)s AND starts_with(stream_id, %(prefix)s){of_stream}"
        " AND (deleting = 0 OR deleting < (SELECT max(sequence_number) FROM event WHERE event.stream = id))"
        " ORDER BY position DESC LIMIT 1",
        {"after": after, "prefix": selection.prefix, "stream_id": selection.stream_id, "kind": selection.kind},
    )
    if rows:
        raise EventsRemovedError(*rows[0])
