"""`Scanner`: makes pages of records across streams, forwards and backwards.

A read of everything notices every gap between positions. A page ends before a damaged or missing row; the next page
then starts with the damage and raises.
"""

import json
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from typing import cast

import apsw

from calliope.errors import CorruptRecordError
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.rows.event_rows import COLUMNS, Row, RowReaders
from calliope.stores.rows.row_pages import PAGE_PAYLOAD_BYTES_MAX, Gathered
from calliope.stores.searching import BackwardPage
from calliope.stores.sqlite.schema import selected_ids
from calliope.stores.sqlite.search.blocks import Summaries
from calliope.stores.sqlite.search.seeking import Seeker, Span, nearest_row

Explain = Callable[[int, int], bool]
"""Returns whether all positions of a gap, from its first to its last, were removed."""

_EVERYTHING = Selection()


class Scanner:
    """Reads with one connection. The caller of each method has already started a transaction."""

    def __init__(self, connection: apsw.Connection, row_readers: RowReaders, summaries: Summaries) -> None:
        self._connection = connection
        self._row_readers = row_readers
        self._summaries = summaries

    def everything(self, after: int, through: int, limit: int, explain: Explain) -> Gathered:
        """Return the next records after a position, about up to `through`. At least one must exist."""
        gathered = Gathered(_EVERYTHING, after, limit, without_gaps=True, explain=explain)
        self._gather(gathered, _EVERYTHING, [Span(after + 1, nearest_row(self._connection, through, 1) or through)])
        if gathered.through == after:
            raise CorruptRecordError(after + 1, "is missing")
        return gathered

    def forwards(self, selection: Selection, after: int, head: int, limit: int) -> Gathered:
        """Return the next matching records after a position below the head."""
        gathered = Gathered(selection, after, limit, without_gaps=False)
        seeker = Seeker(self._connection, self._summaries, selection, head, 1)
        if self._gather(gathered, selection, seeker.spans(after + 1, gathered.records)):
            # The page ends with a whole row: the next row may contain positions below its own.
            searched = head if seeker.rest is None else nearest_row(self._connection, seeker.rest - 1, -1)
            gathered.through = max(after, searched or 0)
        return gathered

    def backwards(self, selection: Selection, last: int, head: int, limit: int, explain: Explain) -> BackwardPage:
        """Return the matching records up to a position from 1 to the head, the newest first."""
        found: list[StoredRecord] = []
        searched, byte_count, without_gaps = last, 0, selection.is_everything
        seeker = Seeker(self._connection, self._summaries, selection, head, -1)
        spans = seeker.spans(nearest_row(self._connection, last, 1) or head, found)
        try:
            with closing(self._rows(selection, spans, "DESC")) as rows:
                for records in rows:
                    if without_gaps:
                        _check_gap(records[-1].position + 1, searched, explain)
                    wanted = [record for record in reversed(selection.among(records)) if record.position <= last]
                    found += wanted
                    byte_count += sum([len(record.payload) for record in wanted])
                    if len(found) >= limit or byte_count >= PAGE_PAYLOAD_BYTES_MAX:
                        del found[limit:]
                        return BackwardPage(found, found[-1].position - 1)
                    searched = min(last, records[0].position - 1)
            if without_gaps:
                _check_gap((seeker.rest or 0) + 1, searched, explain)
        except CorruptRecordError:
            if not found:
                raise
            return BackwardPage(found, searched)
        return BackwardPage(found, seeker.rest or 0)

    def _gather(self, gathered: Gathered, selection: Selection, spans: Iterable[Span]) -> bool:
        """Add rows to a page; return whether all of them were added and there is room for more."""
        after = gathered.through
        try:
            with closing(self._rows(selection, spans, "ASC")) as rows:
                return all(map(gathered.add, rows))
        except CorruptRecordError:
            if gathered.through == after:
                raise
            return False

    def _rows(self, selection: Selection, spans: Iterable[Span], order: str) -> Generator[list[StoredRecord]]:
        """Yield the checked records of each row that may match."""
        reader_of = self._row_readers.of
        for span in spans:
            conditions = [*_places(selection, span), *_conditions(selection)]
            sql = (
                f"SELECT {COLUMNS}, stream_id FROM event CROSS JOIN stream ON stream.id = event.stream"
                f" WHERE {' AND '.join([text for text, _ in conditions])} ORDER BY position {order}"
            )
            with closing(self._connection.execute(sql, [each for _, values in conditions for each in values])) as rows:
                for row in rows:
                    yield reader_of(cast(str, row[-1])).records(cast(Row, row[:-1]))


def _check_gap(first: int, last: int, explain: Explain) -> None:
    if first <= last and not explain(first, last):
        raise CorruptRecordError(last, "is missing")


_Condition = tuple[str, Iterable[str | bytes | int]]


def _places(selection: Selection, span: Span) -> Iterable[_Condition]:
    """Yield one condition that leads SQLite to the rows, then the conditions for the other tags."""
    tags = sorted(selection.tags)
    if span.listed is not None:
        yield "position IN (SELECT value FROM json_each(?))", [json.dumps(span.listed)]
    elif tags:
        tagged = "SELECT position FROM event_tag WHERE tag = ? AND position BETWEEN ? AND ?"
        yield f"position IN ({tagged})", [tags.pop(), span.low, span.high]
    else:
        yield "position BETWEEN ? AND ?", [span.low, span.high]
    for tag in tags:
        yield "(SELECT 1 FROM event_tag WHERE tag = ? AND event_tag.position = event.position)", [tag]


def _conditions(selection: Selection) -> Iterable[_Condition]:
    if selection.stream_id is not None or selection.prefix:
        yield "+stream_id >= ? AND +stream_id < ?", selected_ids(selection)  # the plus rules out the index of ids
    if selection.kind is not None:
        yield "stream.kind = ?", [selection.kind]
    if selection.types:
        named = f"SELECT id FROM event_type WHERE name IN ({','.join('?' * len(selection.types))})"
        yield f"(typeof(type) = 'blob' OR type IN ({named}))", sorted(selection.types)
    if selection.since is not None:
        yield "timestamp >= ?", [selection.since]
    if selection.before is not None:
        yield "timestamp < ?", [selection.before]
