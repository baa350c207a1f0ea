"""Keeps the summaries of blocks: in the table `event_block`, and in memory until a commit stores them there.

A row belongs to the block of its last position. A block gets its summary when a later block has a row, because no row
is added to it after that. So releases that do not know the table can still write to the journal.

A search skips a block only if it has an undamaged summary. Otherwise the search reads the block and makes the summary.
This is also how journals of earlier releases get theirs. Looking up the stream ids takes several times as long as the
rest, so only a search by stream adds them.
"""

from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from typing import cast

import apsw
import msgspec

from calliope.stores.sqlite.schema import BLOCK_TABLE
from calliope.stores.sqlite.search.summary import Summary, decode_summary, encode_summary, summary_of

BLOCK_POSITIONS = 4_096
"""The number of positions in a block. This is part of the stored format."""

UNSAVED_MAX = 16_384
"""The maximum number of summaries in memory, about a kilobyte each. Only a read-only journal collects so many."""

Columns = tuple[Sequence[str], Sequence[int | bytes], Sequence[int]]
"""The stream ids, types and timestamps of rows."""

_COLUMNS = (
    "SELECT stream_id, type, timestamp FROM event LEFT JOIN stream ON stream.id = event.stream"
    " WHERE position BETWEEN ? AND ?"
)
_TYPES = "SELECT DISTINCT type FROM event WHERE position BETWEEN ? AND ?"
_TIMES = "SELECT min(timestamp), max(timestamp) FROM event WHERE position BETWEEN ? AND ?"
_HAS_ROWS = "EXISTS (SELECT * FROM event WHERE position BETWEEN ? AND ?)"


def block_of(position: int) -> int:
    """Return the number of the block with a position."""
    return position // BLOCK_POSITIONS


def bounds_of(block: int) -> tuple[int, int]:
    """Return the first and the last position of a block."""
    return block * BLOCK_POSITIONS, (block + 1) * BLOCK_POSITIONS - 1


def has_block_table(connection: apsw.Connection) -> bool:
    """Return whether the table exists. It is created for the first summary."""
    return bool(connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'event_block'").get)


def columns_of(connection: apsw.Connection, block: int, *, with_ids: bool = True) -> Columns | None:
    """Return what a summary of a block must include; None if the block has no rows, or a row without a stream."""
    if not with_ids:
        types = [cast(int | bytes, each) for (each,) in connection.execute(_TYPES, bounds_of(block))]
        return ((), types, connection.execute(_TIMES, bounds_of(block)).get) if types else None
    columns = tuple(zip(*connection.execute(_COLUMNS, bounds_of(block)).fetchall(), strict=True))
    return cast(Columns, columns) if columns and None not in columns[0] else None


def forget_empty_blocks(connection: apsw.Connection, removed: Iterable[int]) -> None:
    """Delete the summaries of the blocks that have no rows left after these positions were removed."""
    if has_block_table(connection):
        blocks = [(block, *bounds_of(block)) for block in set(map(block_of, removed))]
        connection.executemany(f"DELETE FROM event_block WHERE block = ? AND NOT {_HAS_ROWS}", blocks)


class Summaries:
    """The summaries of one journal. Its readers and its writer share this object across threads.

    Attributes:
        is_index_wanted: whether a search has found the index of types behind the events.
    """

    def __init__(self) -> None:
        self.is_index_wanted = False
        self._unsaved: dict[int, bytes] = {}

    @property
    def has_unsaved(self) -> bool:
        """Whether summaries wait for a commit."""
        return bool(self._unsaved)

    def add(self, block: int, columns: Columns | None) -> Summary | None:
        """Make, keep and return the summary of a complete block; None if its rows are damaged or gone."""
        if columns is None:
            return None
        try:
            summary = summary_of(*columns)
        except msgspec.DecodeError, TypeError:
            return None
        if len(self._unsaved) < UNSAVED_MAX:
            self._unsaved[block] = encode_summary(block, summary)
        return summary

    def starting_at(self, connection: apsw.Connection, block: int, step: int) -> Generator[Summary]:
        """Yield the summaries of consecutive blocks, upwards (`step` 1) or downwards (-1), until a block has none."""
        with closing(_stored(connection, block, step)) as stored:
            stored_block, stored_data = next(stored, (None, b""))
            while True:
                data = self._unsaved.get(block, b"")
                if stored_block == block:
                    data = data or stored_data
                    stored_block, stored_data = next(stored, (None, b""))
                summary = decode_summary(block, data)
                if summary is None:
                    return
                yield summary
                block += step

    def take_unsaved(self) -> list[tuple[int, bytes]]:
        """Return the summaries that wait for a commit, and forget them. If it fails, a search makes them again."""
        return [self._unsaved.popitem() for _ in range(len(self._unsaved))] if self._unsaved else []


def save_summaries(connection: apsw.Connection, summaries: Sequence[tuple[int, bytes]]) -> None:
    """Store summaries, unless their blocks were emptied meanwhile. The caller has started a write transaction."""
    if not has_block_table(connection):
        connection.execute(BLOCK_TABLE)
    rows = [(block, data, *bounds_of(block)) for block, data in sorted(summaries)]
    connection.executemany(f"INSERT OR REPLACE INTO event_block SELECT ?, ? WHERE {_HAS_ROWS}", rows)


def _stored(connection: apsw.Connection, block: int, step: int) -> Generator[tuple[int, bytes]]:
    if has_block_table(connection):
        order = "block >= ? ORDER BY block" if step > 0 else "block BETWEEN 0 AND ? ORDER BY block DESC"
        with closing(connection.execute(f"SELECT block, summary FROM event_block WHERE {order}", (block,))) as rows:
            yield from cast(Iterator[tuple[int, bytes]], rows)
