"""Keeps the index of types (`rows/type_index.py`) in the table `event_block`, under negative keys.

It has no table of its own, because earlier releases take an unknown table for a sign that another program wrote the
file, and then accept an outdated file as a restored copy. They check every row of `event_block` as a summary. So an
entry is stored as an empty summary with one more field, under the number of a block that cannot exist.

The key of an entry is -2**51 + 2**37 * type + part. The entry with the key -2 has the end of the index.
"""

from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import cast

import apsw
import msgspec

from calliope.errors import CorruptJournalError
from calliope.stores.rows import type_index
from calliope.stores.rows.type_index import ANY_TYPE, IndexStep, Offsets, listed_rows, next_step, part_of, start_of
from calliope.stores.sqlite.schema import BLOCK_TABLE
from calliope.stores.sqlite.search.blocks import has_block_table
from calliope.stores.sqlite.search.summary import Summary, checked_body, encode_summary

PARTS_MAX = 2**37
"""The index ends before this part at the latest."""

TYPES_MAX = 2**14 - 1
"""Only types with lower numbers have entries of their own. The others share those of `ANY_TYPE`, which list no rows."""

_FIRST_KEY = -(2**51)
_END_KEY = -2

_ROWS = "SELECT position, type FROM event WHERE position >= ? AND position < ? ORDER BY position LIMIT ?"
_ENTRIES = "SELECT block, summary FROM event_block WHERE block BETWEEN ? AND ? ORDER BY block {} LIMIT ?"
_HAS_ROWS = "SELECT EXISTS (SELECT * FROM event WHERE position >= ? AND position < ?)"


class _Entry(Summary, frozen=True, array_like=True, gc=False):
    numbers: Offsets


_decode_entry = msgspec.msgpack.Decoder(_Entry).decode


class TypeIndexer:
    """Extends the index for a writer. A step is read before a commit takes the lock, and is stored by that commit.

    Attributes:
        end: no step is due before the part with this number is complete.
    """

    def __init__(self) -> None:
        self.end = 0

    def is_behind(self, head: int) -> bool:
        """Return whether a complete part may lack its entries."""
        return self.end < _complete_parts(head)

    def read_step(self, connection: apsw.Connection, head: int) -> tuple[int, IndexStep] | None:
        """Return the end of the index and the step that follows it, if one is due."""
        if not self.is_behind(head):
            return None
        self.end = _complete_parts(head)  # after a failure, try again when the next part is complete
        try:
            end = end_of_index(connection)
            return (end, step_from(connection, end, self.end)) if end < self.end else None
        except apsw.Error, OSError, CorruptJournalError:  # writing goes on; a search reports the error
            return None

    def save(self, connection: apsw.Connection, end: int, step: IndexStep) -> None:
        """Store a step, unless another process was faster. The caller has started a write transaction."""
        if end_of_index(connection) == end:
            if not has_block_table(connection):
                connection.execute(BLOCK_TABLE)
            entries = sorted([*keyed(step).items(), (_END_KEY, [step.end])])
            rows = [(key, encode_summary(key, _Entry(0, 0, [], [], numbers))) for key, numbers in entries]
            connection.executemany("INSERT OR REPLACE INTO event_block VALUES (?, ?)", rows)
        self.end = step.end


def end_of_index(connection: apsw.Connection) -> int:
    """Return the first part that the index does not cover; 0 if that number is missing or damaged."""
    if not has_block_table(connection):
        return 0
    data = connection.execute("SELECT summary FROM event_block WHERE block = ?", (_END_KEY,)).get
    return (numbers_in(_END_KEY, data or b"") or [0])[0]


def step_from(connection: apsw.Connection, first: int, end: int) -> IndexStep:
    """Return the entries of some parts from `first` on, at most up to `end`, as their rows require them."""
    rows = connection.execute(_ROWS, (start_of(first), start_of(end), type_index.STEP_ROWS)).fetchall()
    return next_step(cast(list[tuple[int, int | bytes]], rows), end)


def keyed(step: IndexStep) -> dict[int, Offsets]:
    """Return the entries of a step by their keys."""
    return {
        _key(number, part): offsets if ANY_TYPE < number < TYPES_MAX else None
        for (number, part), offsets in step.entries.items()
    }


def numbers_in(key: int, data: bytes) -> Offsets:
    """Return the content of a stored entry. A damaged one lists nothing, so a search reads its part."""
    body = checked_body(key, data)
    return _decode_entry(body).numbers if body else None


def rows_of_types(
    connection: apsw.Connection, types: Iterable[int], count: int, start: int, step: int, end: int
) -> tuple[list[int], int]:
    """Read up to `count` entries of some types; see `listed_rows`."""
    low, high, order = (part_of(start), end - 1, "ASC") if step > 0 else (0, part_of(start), "DESC")
    ranges = {(_key(number, low), _key(number, high), count) for number in (ANY_TYPE, *types)}
    rows = cast(Iterator[tuple[int, bytes]], connection.executemany(_ENTRIES.format(order), ranges))
    nearest = sorted([(key % PARTS_MAX, key, data) for key, data in rows], key=itemgetter(0), reverse=step < 0)[:count]
    return listed_rows([(part, numbers_in(key, data)) for part, key, data in nearest], count, start, step, end)


def forget_empty_parts(connection: apsw.Connection, removed: Iterable[int]) -> None:
    """Delete the entries of the parts that have no rows left after these positions were removed."""
    end = end_of_index(connection)
    for part in set(map(part_of, removed)):
        if part < end and not connection.execute(_HAS_ROWS, (start_of(part), start_of(part + 1))).get:
            numbers = [ANY_TYPE, *[cast(int, number) for (number,) in connection.execute("SELECT id FROM event_type")]]
            connection.executemany("DELETE FROM event_block WHERE block = ?", [(_key(n, part),) for n in numbers])


def _complete_parts(head: int) -> int:
    return min(part_of(head + 1), PARTS_MAX)


def _key(number: int, part: int) -> int:
    return _FIRST_KEY + PARTS_MAX * (number if ANY_TYPE < number < TYPES_MAX else ANY_TYPE) + part
