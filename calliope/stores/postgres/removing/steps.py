"""`RemovalStep`: removes the oldest rows of a stream in one short transaction, under the journal's lock.

The same transaction records what is gone, so a process can end between any two steps. There is at most one removed
range for each row that is left, and one removed start for each stream: the records do not grow with the journal's age.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from calliope.stores.postgres.additions import FORMAT_WITH_BASES, FORMAT_WITH_REMOVALS, allow_removals
from calliope.stores.postgres.bases import delete_unused_bases
from calliope.stores.postgres.by_type import forget_empty_parts
from calliope.stores.postgres.client.rows import Connection, fetched, insert_statement, inserted
from calliope.stores.record import decode_attributes
from calliope.stores.rows.removal import FoundStream, Progress, Removal
from calliope.stores.rows.removed_ranges import PositionRange, joined_ranges

STEP_ROWS_MAX = 500
"""The maximum number of rows that one step deletes. Other writers wait for one step at most."""

STEP_BYTES_MAX = 8 * 1024 * 1024
"""A step ends soon after its rows exceed this size."""

_STREAM = (
    "SELECT id, kind, coalesce(sequence_number, 0), coalesce(position, 0), head, format FROM journal, stream"
    " LEFT JOIN LATERAL (SELECT * FROM event WHERE stream = id ORDER BY sequence_number DESC LIMIT 1) AS last ON true"
    " WHERE stream_id = %(stream_id)s ORDER BY kind LIMIT 1"
)
_DELETE_ROWS = (
    "DELETE FROM event WHERE position = ANY (ARRAY(SELECT position FROM"
    " (SELECT position, sum(size) OVER (ORDER BY position) - size AS bytes_before FROM"
    " (SELECT position, octet_length(payload) + octet_length(attributes) AS size FROM event"
    " WHERE stream = %(stream)s AND sequence_number > %(after)s AND sequence_number <= %(through)s"
    " ORDER BY sequence_number LIMIT %(rows)s) AS oldest) AS sized WHERE bytes_before < %(bytes)s))"
    " RETURNING position - event_count + 1, position, sequence_number, attributes"
)
_DELETE_TAGS = "DELETE FROM event_tag WHERE (tag, position) IN (SELECT * FROM unnest(%s::text[], %s::bigint[]))"
_TAKE_NEIGHBOURS = (
    "DELETE FROM removed_range WHERE last = ANY (%(lasts)s::bigint[]) OR first = ANY (%(firsts)s::bigint[])"
    " RETURNING first, last"
)
_INSERT_RANGES = insert_statement("removed_range", "bigint", "bigint")
_DELETE_SUMMARIES = (
    "DELETE FROM event_summary WHERE last = ANY (ARRAY(SELECT last FROM unnest(%s::bigint[], %s::bigint[])"
    " AS gone (low, high), LATERAL (SELECT last FROM event_summary WHERE last BETWEEN low AND high ORDER BY last"
    " OFFSET 1) AS emptied))"  # the first block that ends in a range may begin before it
)
_PUT_START = (
    "INSERT INTO removed_start VALUES (%s, %s, %s, %s) ON CONFLICT (stream) DO UPDATE"
    " SET through = excluded.through, position = excluded.position, deleting = excluded.deleting"
)


class _Deleted(NamedTuple):
    first: int
    last: int
    sequence_number: int
    attributes: bytes


@dataclass(frozen=True, slots=True)
class RemovalStep:
    """The next step of a removal. It needs a transaction of its own, because it does not see staged rows."""

    removal: Removal

    def __call__(self, connection: Connection) -> Progress:
        """Remove the next rows.

        Raises:
            StreamKindError: the stream has the other kind.
        """
        found = fetched(connection, _STREAM, {"stream_id": self.removal.stream_id})
        if not found:
            return self._without_stream(connection)
        stream, kind, version, position, head, form = found[0]
        goal, is_whole = self.removal.goal_in(FoundStream(kind, version, position, head)), self.removal.through is None
        removed = _removed_through(connection, stream) if form >= FORMAT_WITH_REMOVALS else 0
        if goal is None:
            return Progress(removed)
        last = _delete_rows(connection, stream, removed, goal)
        if is_whole and (last is None or last.sequence_number == version):
            _delete_stream(connection, stream)
            return self._without_stream(connection)
        if last is None:
            return Progress(removed)
        if kind == "replicated" and form >= FORMAT_WITH_BASES:
            delete_unused_bases(connection, stream, last.sequence_number)
        connection.execute(_PUT_START, (stream, last.sequence_number, last.last, version if is_whole else 0))
        return Progress(last.sequence_number, is_finished=last.sequence_number == goal)

    def _without_stream(self, connection: Connection) -> Progress:
        if self.removal.through is None:
            connection.execute("DELETE FROM snapshot WHERE snapshot_id = %s", (self.removal.stream_id,))
        return Progress(None)


def start_after(connection: Connection, stream: int, through: int, position: int) -> None:
    """Record that the first events of a new stream are elsewhere. The caller holds the journal's lock."""
    with connection.transaction():  # a savepoint, so that a missing right does not affect the others in the batch
        allow_removals(connection)
        connection.execute("INSERT INTO removed_start VALUES (%s, %s, %s)", (stream, through, position))


def _removed_through(connection: Connection, stream: int) -> int:
    rows = fetched(connection, "SELECT through FROM removed_start WHERE stream = %(stream)s", {"stream": stream})
    return int(rows[0][0]) if rows else 0


def _delete_rows(connection: Connection, stream: int, after: int, through: int) -> _Deleted | None:
    """Delete the next rows and all that refers to them; return the last one."""
    asked = {"stream": stream, "after": after, "through": through, "rows": STEP_ROWS_MAX, "bytes": STEP_BYTES_MAX}
    rows = sorted(map(_Deleted._make, fetched(connection, _DELETE_ROWS, asked)))
    if not rows:
        return None
    allow_removals(connection)
    _delete_ids_and_tags(connection, stream, rows)
    note_removed(connection, [(row.first, row.last) for row in rows])
    return rows[-1]


def note_removed(connection: Connection, removed: Iterable[PositionRange]) -> None:
    """Record at least one range of positions as removed, and delete the summaries that it makes useless."""
    ranges = joined_ranges(removed)
    beside = {"lasts": [first - 1 for first, _ in ranges], "firsts": [last + 1 for _, last in ranges]}
    ranges = joined_ranges(ranges + [(first, last) for first, last in fetched(connection, _TAKE_NEIGHBOURS, beside)])
    inserted(connection, _INSERT_RANGES, ranges)
    connection.execute(_DELETE_SUMMARIES, tuple(map(list, zip(*ranges, strict=True))))
    forget_empty_parts(connection, ranges)


def _delete_ids_and_tags(connection: Connection, stream: int, rows: Sequence[_Deleted]) -> None:
    """Delete by the names in the rows, because these tables have no index by position."""
    try:
        described = [(decode_attributes(row.attributes), row.last) for row in rows if row.attributes]
    except msgspec.DecodeError, UnicodeDecodeError:  # a damaged row can be removed too, slowly
        connection.execute("DELETE FROM event_key WHERE stream = %s AND position <= %s", (stream, rows[-1].last))
        connection.execute("DELETE FROM event_tag WHERE position = ANY (%s)", ([row.last for row in rows],))
        return
    if ids := [attributes.event_id for attributes, _ in described if attributes.event_id is not None]:
        connection.execute("DELETE FROM event_key WHERE stream = %s AND event_id = ANY (%s::text[])", (stream, ids))
    if tags := [(tag, position) for attributes, position in described for tag in attributes.tags]:
        connection.execute(_DELETE_TAGS, tuple(map(list, zip(*tags, strict=True))))


def _delete_stream(connection: Connection, stream: int) -> None:
    allow_removals(connection)
    connection.execute("DELETE FROM event_key WHERE stream = %s", (stream,))
    connection.execute("DELETE FROM removed_start WHERE stream = %s", (stream,))
    connection.execute("DELETE FROM stream WHERE id = %s", (stream,))
    # A writer that finds an unexpected highest stream number forgets the streams that it remembers.
    connection.execute("UPDATE journal SET streams = streams + 1")
