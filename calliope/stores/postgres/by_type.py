"""`PostgresTypeIndex`: extends and reads the index of types (`rows/type_index.py`) in the table `event_by_type`.

Each step also adds a row with the type -1, whose part is the new end of the index. No row is ever updated, so a step
needs no lock, and only the right to insert.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from calliope.stores.postgres.client.rows import Connection, fetched, fetched_value
from calliope.stores.rows import type_index
from calliope.stores.rows.type_index import ANY_TYPE, Offsets, listed_rows, next_step, part_of, start_of

UNINDEXED_PARTS_MAX = 8
"""A page reads the rows after the end of the index with the listed ones, if they span at most so many parts."""

_END_TYPE = -1
_END = f"(SELECT coalesce(max(part), 0) FROM event_by_type WHERE type = {_END_TYPE})"
_MAY = "has_table_privilege(to_regclass('event_by_type'), '{}')"
_MAY_READ = f"SELECT {_MAY.format('SELECT')}"
_MAY_WRITE = f"{_MAY_READ} AND {_MAY.format('INSERT')} AND current_setting('transaction_read_only') = 'off'"
_MAY_DELETE = f"{_MAY_READ} AND {_MAY.format('DELETE')}"
_PROGRESS = f"SELECT {_END}, head FROM journal"
_ROWS = (
    "SELECT position, type, types FROM event WHERE position >= %(low)s AND position < %(high)s"
    " ORDER BY position LIMIT %(count)s"
)
_INSERT = (  # another process may be faster; the same order of rows prevents a deadlock with it
    "INSERT INTO event_by_type SELECT type, part, offsets::smallint[]"
    " FROM unnest(%s::integer[], %s::bigint[], %s::text[]) AS new (type, part, offsets)"
    " ORDER BY type, part ON CONFLICT DO NOTHING"
)
_ENTRIES = (
    f"SELECT {_END}, head, part, offsets FROM (SELECT head FROM journal LIMIT 1) AS state LEFT JOIN (SELECT own.* FROM"
    f" (SELECT id FROM event_type WHERE name = ANY (%(types)s::text[]) UNION ALL SELECT {ANY_TYPE}) AS asked,"
    " LATERAL (SELECT part, offsets FROM event_by_type WHERE type = id AND part {0} %(part)s"
    " ORDER BY part {1} LIMIT %(count)s) AS own ORDER BY part {1} LIMIT %(count)s) AS entry ON true ORDER BY part {1}"
)
_DELETE = (
    "DELETE FROM event_by_type WHERE part >= %s AND part < %s"
    f" AND type = ANY (ARRAY(SELECT id FROM event_type) || ARRAY[{ANY_TYPE}, {_END_TYPE}])"
)


class Listing(NamedTuple):
    """The rows that a page must read.

    Attributes:
        rows: the positions of single rows.
        low: the page also reads all rows above this position, up to `high`.
        high: see `low`.
        reach: backwards, these are all rows above this position that may match.
    """

    rows: list[int]
    low: int
    high: int
    reach: int = 0


class PostgresTypeIndex:
    """The index, through one connection. Without the table or the right to use it, it lists nothing."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._may_read = False
        self._end = 0  # as far as this connection knows; it only decides when to look again

    def following(self, types: Collection[str], after: int, limit: int) -> Listing | None:
        """Return the rows that may have the types after a position; None if the index does not help there."""
        entries, count, end, head = self._entries(types, _ENTRIES.format(">=", "ASC"), after + 1, limit)
        rows, stop = listed_rows(entries, count, after + 1, 1, end)
        if stop == after + 1:
            return None
        is_near_head = stop == start_of(end) and part_of(head) - end <= UNINDEXED_PARTS_MAX
        return Listing(rows, stop - 1, max(head, stop - 1) if is_near_head else stop - 1)

    def preceding(self, types: Collection[str], through: int, limit: int) -> Listing | None:
        """Return the rows that may have the types up to a position; None if the index does not help there."""
        entries, count, end, _ = self._entries(types, _ENTRIES.format("<=", "DESC"), through, limit)
        start = min(through, start_of(end)) - 1
        if start < 0 or part_of(through) - end > UNINDEXED_PARTS_MAX:
            return None
        rows, stop = listed_rows(entries, count, start, -1, end)
        return None if stop == start else Listing(rows, start, through, stop)

    def write_next(self, head: int) -> bool:
        """Extend the index by one step if a part is complete; return whether it was. Most calls need no statement.

        Args:
            head: the highest position that this process knows.
        """
        if part_of(head + 1) <= self._end:
            return False
        self._end = part_of(head + 1)  # after a failure, try again when the next part is complete
        if not fetched_value(self._connection, _MAY_WRITE):
            return False
        ((end, head),) = fetched(self._connection, _PROGRESS, {})
        if part_of(head + 1) <= end:
            return False
        asked = {"low": start_of(end), "high": start_of(part_of(head + 1)), "count": type_index.STEP_ROWS}
        rows = [(position, types or type_) for position, type_, types in fetched(self._connection, _ROWS, asked)]
        step = next_step(rows, part_of(head + 1))
        entries = [(*key, _array(offsets)) for key, offsets in step.entries.items()] + [(_END_TYPE, step.end, None)]
        self._connection.execute(_INSERT, tuple(map(list, zip(*entries, strict=True))))
        self._end = step.end
        return True

    def _entries(
        self, types: Collection[str], statement: str, position: int, limit: int
    ) -> tuple[list[tuple[int, Offsets]], int, int, int]:
        """Return the next entries, how many were asked for, the end of the index, and the journal's head."""
        count = min(limit + len(types) + 1, type_index.ENTRIES_MAX)
        self._may_read = self._may_read or fetched_value(self._connection, _MAY_READ)
        if not self._may_read:
            return [], count, 0, 0
        rows = fetched(self._connection, statement, {"types": sorted(types), "part": part_of(position), "count": count})
        end, head, *_ = rows[0]  # each row has them
        return [(part, offsets) for _end, _head, part, offsets in rows if part is not None], count, end, head


def forget_empty_parts(connection: Connection, removed: Iterable[tuple[int, int]]) -> None:
    """Delete the entries of the parts that lie within ranges of removed positions, if this role may."""
    parts = [(part_of(first - 1) + 1 if first > 1 else 0, part_of(last + 1)) for first, last in removed]
    emptied = [(first, end) for first, end in parts if first < end]
    if emptied and fetched_value(connection, _MAY_DELETE):
        for bounds in emptied:
            connection.execute(_DELETE, bounds)


def _array(offsets: Offsets) -> str | None:
    return None if offsets is None else f"{{{','.join(map(str, offsets))}}}"
