"""Makes pages from rows: limits their size and stops before damage.

In a journal of rows, positions and sequence numbers have no gaps, except where events were removed. So any other gap
means that data was lost, and is reported like a wrong checksum. Rows before the damage are returned; the next page then
starts with the damage and raises.
"""

from collections.abc import Callable

from calliope.errors import CorruptRecordError
from calliope.stores.record import SHORT_ATTRIBUTES, Selection, StoredRecord
from calliope.stores.rows.event_rows import (
    ATTRIBUTES,
    LAST_NUMBER,
    Row,
    RowReader,
    RowRun,
    follow_one_another,
    number_before,
)
from calliope.stores.run import RecordRun, Run

PAGE_PAYLOAD_BYTES_MAX = 4 * 1024 * 1024
"""A page ends soon after its payloads exceed this size, however few records it has."""

SCAN_POSITIONS_MAX = 20_000
"""How many positions one page searches for matching records. The page may be empty although there are more."""


class Gathered:
    """Collects the records of a page across streams, row by row, up to its limits.

    Args:
        selection: which records of a row are wanted.
        after: the page starts after this position.
        limit: the maximum number of records.
        without_gaps: whether a gap between positions is an error.
        explain: returns whether all positions of a gap, from its first to its last, were removed.

    Attributes:
        records: the collected records.
        through: everything up to this position was searched.
    """

    def __init__(
        self,
        selection: Selection,
        after: int,
        limit: int,
        *,
        without_gaps: bool,
        explain: Callable[[int, int], bool] = lambda first, last: False,
    ) -> None:
        self.records: list[StoredRecord] = []
        self.through = after
        self._selection = selection
        self._limit = limit
        self._without_gaps = without_gaps
        self._explain = explain
        self._byte_count = 0

    def add(self, records: list[StoredRecord]) -> bool:
        """Add the wanted records of one row, as many as fit; return whether there is room for more.

        Raises:
            CorruptRecordError: positions before the row are missing.
        """
        first, last = records[0].position, records[-1].position
        if self._without_gaps and first > self.through + 1 and not self._explain(self.through + 1, first - 1):
            raise CorruptRecordError(self.through + 1, f"is missing before {first}")
        if len(records) > 1:
            if first <= self.through:
                records = [record for record in records if record.position > self.through]
            if self._selection.types:  # the database returns a row with several types if one of them matches
                records = [record for record in records if record.type.name in self._selection.types]
        room = self._limit - len(self.records)
        if len(records) > room:
            self.records += records[:room]
            self.through = self.records[-1].position
            return False
        self.records += records
        self.through = last
        self._byte_count += sum([len(record.payload) for record in records])
        return len(self.records) < self._limit and self._byte_count < PAGE_PAYLOAD_BYTES_MAX


def rows_before_damage(rows: list[Row], reader: RowReader, after: int) -> list[Row]:
    """Return the rows before the first damaged or missing one. If that is the very first row, raise its error."""
    has_next_event = number_before(rows[0]) <= after
    if has_next_event and follow_one_another(rows) and reader.are_whole(rows):
        return rows
    number = after  # something is wrong, and this slower pass finds where
    for index, row in enumerate(rows):
        try:
            reader.check(row)
            if number_before(row) > number:
                raise CorruptRecordError(
                    None, f"number {number + 1} is missing before {row[LAST_NUMBER]} (stream {reader.stream_id!r})"
                )
        except CorruptRecordError:
            if index:
                return rows[:index]
            raise
        number = row[LAST_NUMBER]
    return rows


def has_differences(rows: list[Row]) -> bool:
    """Return whether any of these rows stores its version as a difference."""
    return any(row[ATTRIBUTES][:2] in SHORT_ATTRIBUTES for row in rows)


def decoded_run(rows: list[Row], reader: RowReader, limit: int) -> Run:
    """Return at most `limit` records of a replicated stream, before the first one whose base is damaged.

    `run_of_page` would decode them later, when the connection that reads their bases is no longer at hand.
    """
    records: list[StoredRecord] = []
    try:
        for row in rows[:limit]:  # each replicated event has a row of its own
            records += reader.records_of_checked(row)
    except CorruptRecordError:
        if not records:
            raise
    return RecordRun(records)


def run_of_page(rows: list[Row], reader: RowReader, after: int, limit: int) -> Run:
    """Return at most `limit` records after a sequence number as a run, whole rows if possible.

    Whole rows are decoded faster than single records.
    """
    last_wanted = after + limit
    while len(rows) > 1 and rows[-1][LAST_NUMBER] > last_wanted:
        rows.pop()
    run = RowRun(rows, reader)
    has_only_wanted = number_before(rows[0]) == after and run.last_sequence_number <= last_wanted
    if has_only_wanted:
        return run
    return RecordRun([record for record in run.records if after < record.sequence_number <= last_wanted])
