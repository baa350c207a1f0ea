"""`Seeker`: chooses the rows that a search must read for one page.

Each index moves the search to the nearest row that it cannot rule out: the index of tags, the index of streams, and the
summaries of blocks. The search reads the rest of that block, and asks again. If the selected streams have few rows,
their index names all of them, and the search reads only those. The index of types names the next rows wherever the
selected types are rare, unless a rare tag leads the search.

A position here is the key of a row: the position of its last event.
"""

from collections.abc import Iterator, Sized
from contextlib import closing
from functools import cached_property
from itertools import islice
from typing import NamedTuple, cast

import apsw

from calliope.stores.record import Selection
from calliope.stores.rows.type_index import ENTRIES_MAX, part_of, start_of
from calliope.stores.sqlite.search.blocks import Summaries, block_of, bounds_of, columns_of
from calliope.stores.sqlite.search.by_type import end_of_index, rows_of_types
from calliope.stores.sqlite.search.stream_positions import all_positions, nearest_of_streams, stream_numbers

PAGE_EFFORT_MAX = 8_192
"""The work after which a page ends, so that its transaction is short. Reading one summary counts 1."""

_BLOCK_EFFORT = 512
_SEEK_EFFORT = 32

FEW_ROWS = 256
"""So many rows of the selected streams are listed before anything else is tried."""

LISTED_ROWS_MAX = 20_000
"""So many are listed if the first blocks had few matches. Listing them takes as long as reading several blocks."""

STREAMS_MAX = 64
"""If there are more rows, but at most so many streams, the next row of each stream is looked up."""

COMMON_TAG_ROWS = 64
"""A tag is common if it has so many rows within eight times as many positions."""

_TRIAL_BLOCKS = 2
_FEW_MATCHES = 32
_ENTRIES_MIN = 16


class Span(NamedTuple):
    """The rows from `low` to `high`; if `listed` is set, only those."""

    low: int
    high: int
    listed: list[int] | None = None


def nearest_row(connection: apsw.Connection, start: int, step: int) -> int | None:
    """Return the first row from a position on, upwards (`step` 1) or downwards (-1), or None."""
    return cast(int | None, connection.execute(f"SELECT position FROM event WHERE {_onwards(step)}", (start,)).get)


def _onwards(step: int) -> str:
    return "position >= ? ORDER BY position LIMIT 1" if step > 0 else "position <= ? ORDER BY position DESC LIMIT 1"


class Seeker:
    """Chooses the rows for one page, within one transaction.

    Args:
        connection: has started the transaction.
        summaries: the summaries of the journal's blocks.
        selection: the wanted records.
        head: the highest position.
        step: 1 searches upwards, -1 downwards.

    Attributes:
        rest: after the last span, where the next page must continue; None if no further row can match.
    """

    def __init__(
        self, connection: apsw.Connection, summaries: Summaries, selection: Selection, head: int, step: int
    ) -> None:
        self.rest: int | None = None
        self._connection = connection
        self._summaries = summaries
        self._selection = selection
        self._head = head
        self._open_block = block_of(head)
        self._entry_count = _ENTRIES_MIN
        self._index_end: int | None = None
        self._step = step
        self._effort = 0
        self._streams: list[int] | None = None
        self._by_stream = selection.stream_id is not None or bool(selection.prefix)
        self._by_time = selection.since is not None or selection.before is not None

    def spans(self, start: int, matches: Sized) -> Iterator[Span]:
        """Yield the rows to read from a position on, in order. The caller adds the records it finds to `matches`."""
        if self._selection.types and not self._types:
            return
        is_in_last_block = block_of(start) == (self._open_block if self._step > 0 else 0)
        listed = None if is_in_last_block else self._listed(FEW_ROWS)
        block_count = 0
        while listed is None:
            found = self._nearest_indexed(start)
            if found is None or self._effort >= PAGE_EFFORT_MAX:
                self.rest = found
                return
            span, start = self._span_from(found)
            if span is not None:
                yield span
            block_count += 1
            if block_count == _TRIAL_BLOCKS and self._by_stream and len(matches) < _FEW_MATCHES:
                listed = self._listed(LISTED_ROWS_MAX)
                self._streams = stream_numbers(self._connection, self._selection, STREAMS_MAX)
        if ahead := [position for position in listed if (position - start) * self._step >= 0]:
            yield Span(min(ahead), max(ahead), ahead)

    @cached_property
    def _types(self) -> frozenset[int]:
        names = [(name,) for name in self._selection.types]
        rows = self._connection.executemany("SELECT id FROM event_type WHERE name = ?", names)
        return frozenset(cast(int, number) for (number,) in rows)

    def _end_of_useful_index(self, found: int) -> int:
        """Return the first part for which this page does not use the index of types."""
        if not self._selection.types or (self._step > 0 and part_of(found) >= part_of(self._head + 1)):
            return 0
        tagged = f"SELECT position FROM event_tag WHERE tag = ? AND {_onwards(self._step)} OFFSET {COMMON_TAG_ROWS - 1}"
        for tag in self._selection.tags:
            farthest = self._connection.execute(tagged, (tag, found)).get
            if farthest is None or abs(farthest - found) > 8 * COMMON_TAG_ROWS:
                return 0
        end = end_of_index(self._connection)
        self._summaries.is_index_wanted |= end < part_of(self._head + 1)
        return end

    def _span_from(self, found: int) -> tuple[Span | None, int]:
        """Return the rows to read next, if any, and the position at which the search continues."""
        if self._index_end is None:
            self._index_end = self._end_of_useful_index(found)
        is_indexed, skipped = part_of(found) < self._index_end, 0
        if not is_indexed or self._by_stream or self._by_time:
            skipped = self._blocks_without_match(block_of(found))
        if is_indexed and not skipped:
            count, self._entry_count = self._entry_count, min(4 * self._entry_count, ENTRIES_MAX)
            rows, stop = rows_of_types(
                self._connection, self._types, count + len(self._types), found, self._step, self._index_end
            )
            if stop != found:
                self._effort += _SEEK_EFFORT + len(rows)
                return Span(rows[0], rows[-1], rows) if rows else None, stop
            self._entry_count = 1  # the types are common here
        low, high = bounds_of(block_of(found) + self._step * max(skipped - 1, 0))
        if not is_indexed:
            low = max(low, start_of(self._index_end))
        self._effort += _SEEK_EFFORT if skipped or self._selection.tags else _BLOCK_EFFORT
        span = Span(found, high) if self._step > 0 else Span(low, found)
        return None if skipped else span, high + 1 if self._step > 0 else low - 1

    def _listed(self, count_max: int) -> list[int] | None:
        return all_positions(self._connection, self._selection, count_max) if self._by_stream else None

    def _nearest_indexed(self, start: int) -> int | None:
        """Return the nearest row that the indexes of tags and streams do not rule out."""
        found = nearest_row(self._connection, start, self._step)
        tagged = f"SELECT position FROM event_tag WHERE tag = ? AND {_onwards(self._step)}"
        for tag in sorted(self._selection.tags):
            found = found and self._connection.execute(tagged, (tag, found)).get
        if found and self._streams is not None:
            return nearest_of_streams(self._connection, self._streams, found, self._step)
        return found

    def _blocks_without_match(self, block: int) -> int:
        """Return how many consecutive blocks, starting with this one, their summaries rule out."""
        selection, count = self._selection, 0
        if block >= self._open_block or not (self._by_stream or self._by_time or selection.types):
            return 0
        with closing(self._summaries.starting_at(self._connection, block, self._step)) as summaries:
            for summary in islice(summaries, PAGE_EFFORT_MAX):
                self._effort += 1
                if not summary.may_match(selection, self._types):
                    count += 1
                elif summary.id_bounds or not self._by_stream:
                    return count
                else:
                    break
        if count:
            return count
        self._effort += _BLOCK_EFFORT
        made = self._summaries.add(block, columns_of(self._connection, block, with_ids=self._by_stream))
        return 0 if made is None or made.may_match(selection, self._types) else 1
