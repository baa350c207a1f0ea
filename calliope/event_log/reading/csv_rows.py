"""Read CSV as RFC 4180 describes it, and as spreadsheets and people save it: one row per event.

Line numbers are those of the file, even after a cell that contains line ends. Memory use is limited by one row.
"""

import csv
from collections.abc import Iterator
from typing import BinaryIO

from calliope.event_log.columns import Columns, LogRow
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.table import HEADER_LINES_MAX, SEPARATORS, Table, found_table
from calliope.event_log.reading.table_rows import Tell, cells_of_column, rows_of_table
from calliope.event_log.reading.tabs import rows_between_tabs
from calliope.event_log.reading.text import LINE_BYTES_MAX, lines_of, peeked
from calliope.event_log.reading.times import TimeReader, order_in, start_of, telling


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
    for finding in _findings(table, separators):
        tell(finding)

    def times() -> Iterator[str]:
        return cells_of_column(columns.time, table, _numbered_cells(table, lines_of(file, encoding)))

    read_time = TimeReader(time_format, telling(lambda: order_in(file, start, times), tell))
    cells = _numbered_cells(table, lines)
    yield from rows_of_table(table, cells, columns, read_time, skip_incomplete=skip_incomplete, tell=tell)


def _findings(table: Table, separators: tuple[str, ...]) -> Iterator[str]:
    if table.header_line > 1:
        yield f"the columns are named in line {table.header_line}"
    if table.separator != separators[0]:
        yield f"cells are separated by {table.separator!r}"
    if table.renamed:
        yield f"the column names are read as {', '.join(map(repr, table.names))}"


def _numbered_cells(table: Table, lines: Iterator[str]) -> Iterator[tuple[int, list[str]]]:
    for _ in range(table.lines_before):
        next(lines)
    lines = _without_nul(lines, table.lines_before + 1)
    if table.quotes_are_unsure:
        yield from rows_between_tabs(lines, table.lines_before + 1)
        return
    size = 0

    def counted() -> Iterator[str]:
        nonlocal size
        for text in lines:
            size += len(text)
            if size > LINE_BYTES_MAX:  # the limit of `csv` is for a cell, and a row can have any number of them
                raise csv.Error(f"the row is longer than {LINE_BYTES_MAX} bytes; a closing quote may be missing")
            yield text

    rows = table.rows(counted())
    while True:
        line, size = table.lines_before + rows.line_num + 1, 0
        try:
            values = next(rows)
        except StopIteration:
            return
        except csv.Error as error:
            raise EventLogError(line, f"is not valid CSV: {error}") from error
        if values:
            yield line, values


def _without_nul(lines: Iterator[str], first: int) -> Iterator[str]:
    """Raise an error for NUL: text files have none, so the file is damaged or is not text."""
    for number, line in enumerate(lines, first):
        if "\0" in line:
            raise EventLogError(number, "contains NUL")
        yield line
