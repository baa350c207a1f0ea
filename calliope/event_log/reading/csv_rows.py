"""Read CSV as RFC 4180 describes it, and as spreadsheets and people save it: one row per event.

Line numbers are those of the file, even after a cell that contains line ends. Memory use is limited by one row.
"""

import csv
import re
from collections.abc import Callable, Iterator
from typing import BinaryIO, NamedTuple
from unicodedata import normalize

from calliope.event_log.columns import EXPORTED_CSV, Columns, LogRow, row_from
from calliope.event_log.csv_formulas import unguarded
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.dates import Order
from calliope.event_log.reading.table import HEADER_LINES_MAX, SEPARATORS, Table, found_table, plain_name
from calliope.event_log.reading.tabs import rows_between_tabs
from calliope.event_log.reading.text import LINE_BYTES_MAX, lines_of, peeked
from calliope.event_log.reading.times import TimeReader, order_in, start_of

Tell = Callable[[str], None]

_DRAWN = re.compile(r"[-=_+:|\s]*")
"""Matches a row of dashes, as database clients draw it below the header."""

TEXT_SHOWN_MAX = 60
"""The maximum number of characters to show of a skipped row."""


def read_csv(
    file: BinaryIO,
    columns: Columns,
    *,
    delimiter: str | None = None,
    encoding: str | None = None,
    time_format: str | None = None,
    skip_incomplete: bool = False,
    tell: Tell = lambda finding: None,
) -> Iterator[LogRow]:
    """Yield the rows of a CSV file that names its columns in one of its first rows.

    Every cell is text. An empty cell means that the row does not have this field. Rows without text, lines of
    dashes and repetitions of the header are skipped.

    Args:
        file: the file. If it can seek, the reader searches it for a date that shows the order of day and month.
        columns: the columns with a special meaning.
        delimiter: the character between cells; None means the one found in the header.
        encoding: the encoding of the text; None means the one of the byte-order mark, or else UTF-8.
        time_format: the format of times: see `TimeReader`.
        skip_incomplete: skip rows without a stream, a type or a time, such as totals.
        tell: called with a description of each finding about a file that is not plain CSV.

    Raises:
        EventLogError: as `LogReader`.
    """
    if csv.field_size_limit() < LINE_BYTES_MAX:
        csv.field_size_limit(LINE_BYTES_MAX)  # this limit is global, and too low for events
    separators = SEPARATORS if delimiter is None else (delimiter,)
    start = start_of(file)
    head, problem, lines = peeked(lines_of(file, encoding), HEADER_LINES_MAX)
    try:
        table = found_table(head, columns, separators)
    except EventLogError as error:
        raise problem or error from error
    for finding in (*_findings(table, separators), *_misreadings(head, encoding)):
        tell(finding)

    def decided() -> Order | None:
        order = order_in(file, start, lambda: _cells_of(columns.time, table, lines_of(file, encoding)))
        if order is not None:
            tell(f"dates are read as {order}, because some dates have no other meaning")
        return order

    read_time = TimeReader(time_format, decided)
    for row in _rows(table, lines, columns):
        if skip_incomplete and not all(map(row.fields.get, columns.required)):
            tell(f"line {row.line} is skipped: {_shown(row)}")
            continue
        if row.cell_count < len(table.names):
            reason = f"has {row.cell_count} cells, {table.header} has {len(table.names)}: {_shown(row)}"
            complete = all(map(row.fields.get, columns.required))
            raise EventLogError(row.line, reason, None if complete else "skip_incomplete")
        if not all(map(row.fields.get, columns.required)):
            raise _incomplete(row, columns)
        yield row_from(row.line, row.fields, columns, read_time)


def _findings(table: Table, separators: tuple[str, ...]) -> Iterator[str]:
    if table.header_line > 1:
        yield f"the columns are named in line {table.header_line}"
    if table.separator != separators[0]:
        yield f"cells are separated by {table.separator!r}"
    if table.renamed:
        yield f"the column names are read as {', '.join(map(repr, table.names))}"


def _misreadings(head: list[str], encoding: str | None) -> Iterator[str]:
    """Yield a warning if a line is also valid UTF-8: then the stated encoding is probably wrong."""
    for number, line in enumerate(head if encoding is not None else (), 1):
        if not line.isascii():
            try:
                text = line.encode(encoding or "").decode()
            except UnicodeError:
                continue
            if text != line:
                shown = text.strip()[:TEXT_SHOWN_MAX]
                yield f"line {number} may be in UTF-8, not in {encoding}; in UTF-8 it reads {shown!r}"
                return


class _Row(NamedTuple):
    """The text of each cell, by column name; empty cells are left out."""

    line: int
    fields: dict[str, str]
    cell_count: int


def _shown(row: _Row) -> str:
    return ", ".join(row.fields.values())[:TEXT_SHOWN_MAX]


def _incomplete(row: _Row, columns: Columns) -> EventLogError:
    """Return an error that shows the other values of a row: a row without a type may be a total and not an event."""
    missing = [name for name in columns.required if name not in row.fields]
    if missing == [columns.stream] or not row.fields:
        return EventLogError(row.line, f"has no {missing[0]!r}")
    shown = ", ".join(map(repr, row.fields.values()))[:TEXT_SHOWN_MAX]
    reason = f"has no {missing[0]!r}, but {shown}; if it is a total and not an event, skip incomplete rows"
    return EventLogError(row.line, reason, "skip_incomplete")


def _rows(table: Table, lines: Iterator[str], columns: Columns) -> Iterator[_Row]:
    """Yield the rows that contain text."""
    names, width = table.names, len(table.names)
    trimmed = () if columns == EXPORTED_CSV else columns.required  # all spaces in an export belong to the data
    plain_names = list(map(plain_name, names))
    unnamed = [place for place, name in enumerate(names) if not name]
    for line, values in _numbered_cells(table, lines):
        if table.separator == "|" and table.spaces_follow:  # a table formatted for reading
            values = list(map(str.strip, values))
        if len(values) > width and any(map(str.strip, values[width:])):
            raise EventLogError(line, f"has {len(values)} cells, {table.header} has {width}")
        if len(unnamed) > 1 and sum(bool(values[place].strip()) for place in unnamed if place < len(values)) > 1:
            raise EventLogError(line, f"has text in several columns that {table.header} does not name")
        fields = {name: value for name, value in zip(names, values, strict=False) if value}
        if plain_name(fields.get(columns.type, "")) in plain_names and _is_header(line, values, table, columns):
            continue
        if "'" in "".join(values):
            fields = {name: unguarded(value) for name, value in fields.items()}
        for name in trimmed:
            value = fields.get(name, "")
            if value and (value[0].isspace() or value[-1].isspace() or not value.isascii()):
                fields[name] = normalize("NFC", value.strip())  # macOS writes accents as separate characters
        if trimmed and _DRAWN.fullmatch("".join(values)):
            continue
        if fields.get(columns.stream) or any(map(str.strip, values)):
            yield _Row(line, fields, len(values))


def _is_header(line: int, values: list[str], table: Table, columns: Columns) -> bool:
    """Return whether a row repeats the header, as in files that were joined.

    Raises:
        EventLogError: the row is a header with other columns; the rows below it would get the wrong names.
    """
    names = list(map(plain_name, values))
    if not all(plain_name(name) in names for name in columns.required):
        return False
    if names != list(map(plain_name, table.names)):
        raise EventLogError(line, f"is another header, with other columns than {table.header}")
    return True


def _numbered_cells(table: Table, lines: Iterator[str]) -> Iterator[tuple[int, list[str]]]:
    for _ in range(table.lines_before):
        next(lines)
    lines = _without_nul(lines, table.lines_before + 1)
    if table.quotes_are_unsure:
        yield from rows_between_tabs(lines, table.lines_before + 1)
        return
    rows = table.rows(lines)
    while True:
        line = table.lines_before + rows.line_num + 1
        try:
            values = next(rows)
        except StopIteration:
            return
        except csv.Error as error:
            raise EventLogError(line, f"is not valid CSV: {error}") from error
        if values:
            yield line, values


def _cells_of(name: str | None, table: Table, lines: Iterator[str]) -> Iterator[str]:
    """Yield the cells of one column."""
    place = table.names.index(name) if name in table.names else len(table.names)
    return (values[place] for _, values in _numbered_cells(table, lines) if len(values) > place)


def _without_nul(lines: Iterator[str], first: int) -> Iterator[str]:
    """Raise an error for NUL: text files have none, so the file is damaged or is not text."""
    for number, line in enumerate(lines, first):
        if "\0" in line:
            raise EventLogError(number, "contains NUL")
        yield line
