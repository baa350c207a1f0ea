"""Convert the cells of a table into rows of events, whether they come from CSV or from a spreadsheet."""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple
from unicodedata import normalize

from calliope.event_log.columns import EXPORTED_CSV, TEXT_SHOWN_MAX, Columns, LogRow, row_from
from calliope.event_log.csv_formulas import unguarded
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.table import Table, plain_name
from calliope.event_log.reading.times import TimeReader

Tell = Callable[[str], None]

Cells = Iterable[tuple[int, list[str]]]
"""The cells of each row below the header, with the line where the row begins."""

_DRAWN = re.compile(r"[-=_+:|\s]*")
"""Matches a row of dashes, as database clients draw it below the header."""


def rows_of_table(
    table: Table, cells: Cells, columns: Columns, read_time: TimeReader, *, skip_incomplete: bool, tell: Tell
) -> Iterator[LogRow]:
    """Yield the rows of a table; `read_csv` documents the arguments and errors."""
    for row in _rows(table, cells, columns):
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


def cells_of_column(name: str | None, table: Table, cells: Cells) -> Iterator[str]:
    """Yield the cells of one column."""
    place = table.names.index(name) if name in table.names else len(table.names)
    return (values[place] for _, values in cells if len(values) > place)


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


def _rows(table: Table, cells: Cells, columns: Columns) -> Iterator[_Row]:
    """Yield the rows that contain text."""
    names, width = table.names, len(table.names)
    trimmed = () if columns == EXPORTED_CSV else columns.required  # all spaces in an export belong to the data
    plain_names = list(map(plain_name, names))
    unnamed = [place for place, name in enumerate(names) if not name]
    for line, values in cells:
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
