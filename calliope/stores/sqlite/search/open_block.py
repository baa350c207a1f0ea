"""`OpenBlock`: collects what a writer commits to the newest block, so that its summary needs no read."""

from collections.abc import Sequence
from contextlib import suppress

import apsw

from calliope.errors import CorruptJournalError
from calliope.stores.record import StoredRecord
from calliope.stores.rows.event_rows import NewRow
from calliope.stores.sqlite.search.blocks import Summaries, block_of, bounds_of, columns_of


class OpenBlock:
    """The block that new rows go into.

    Args:
        summaries: gets the summary of each block that this writer completes.
    """

    def __init__(self, summaries: Summaries) -> None:
        self._summaries = summaries
        self._head = 0
        self._begin(0, has_all_rows=True)

    def note(self, connection: apsw.Connection, rows: Sequence[NewRow], records: Sequence[StoredRecord]) -> None:
        """Add the rows of a commit, at least one. `records` are their events."""
        first = records[0].position
        if first != self._head + 1:  # another writer wrote the rows before these, or they were removed
            self._begin(block_of(first - 1), has_all_rows=False)
        self._head = records[-1].position
        index = 0
        for _stream, position, _number, count, kind, timestamp, _attributes, _payloads, _checksum in rows:
            if position > self._end:
                self._complete(connection)
                self._begin(block_of(position), has_all_rows=True)
            self._stream_ids.append(records[index].stream_id)
            index += count
            self._types.append(kind)
            self._timestamps.append(timestamp)

    def _begin(self, block: int, *, has_all_rows: bool) -> None:
        self._block = block
        _, self._end = bounds_of(block)
        self._has_all_rows = has_all_rows
        self._stream_ids: list[str] = []
        self._types: list[int | bytes] = []
        self._timestamps: list[int] = []

    def _complete(self, connection: apsw.Connection) -> None:
        if self._has_all_rows and self._stream_ids:
            self._summaries.add(self._block, (self._stream_ids, self._types, self._timestamps))
            return
        with suppress(apsw.Error, OSError, CorruptJournalError):  # the commit is durable; a search reports the error
            self._summaries.add(self._block, columns_of(connection, self._block, with_ids=False))
