"""Find the layout of a table in a text file: its header, its separator and its quotes.

The caller names the required columns, so nothing is guessed from frequencies. The header is the first row with these
columns, and the separator is the one that splits the row into them. Exact names take precedence. Otherwise letter
case, and spaces and quotes around a name, are ignored.
"""

import csv
import re
from _csv import Reader
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace

from calliope.event_log.columns import Columns
from calliope.event_log.csv_formulas import unguarded
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.tabs import has_literal_quotes

HEADER_LINES_MAX = 100
"""The header must end within this number of lines. Before it may be a title, a date or rows of group names."""

COLUMNS_MAX = 100_000
"""A row with more cells is not a header."""

NAMES_SHOWN_MAX = 30
"""The maximum number of column names in an error."""

SEPARATORS = (",", ";", "\t", "|")
"""The possible separators, unless the file or the caller states one."""

_SEPARATOR_LINE = re.compile(r'"?sep=(.)"?\W*', re.IGNORECASE)
"""Matches a first line that tells spreadsheets the separator."""

_AROUND_NAMES = " \t\r\n\xa0\ufeff\u200b\"'`“”„«»"


@dataclass(frozen=True)
class Table:
    """The layout of a table: how to find its cells, and the names of its columns.

    Attributes:
        names: the names of the columns; the name is empty for columns without one.
        header_line: the line where the header begins, counted from 1.
        lines_before: the number of lines before the first row of data.
        separator: the character between cells.
        quote: the quote character of cells; None if quotes are part of the text.
        spaces_follow: whether a space follows each separator.
        renamed: whether the header spells names differently from the caller.
        quotes_are_unsure: whether a later row may still show that quotes are part of the text.
    """

    names: list[str]
    header_line: int
    lines_before: int
    separator: str
    quote: str | None = '"'
    spaces_follow: bool = False
    renamed: bool = False
    quotes_are_unsure: bool = False

    @property
    def header(self) -> str:
        """The name of the header for error messages."""
        return "the first line" if self.header_line == 1 else f"line {self.header_line}"

    def rows(self, lines: Iterator[str]) -> Reader:
        """Return a reader that splits lines into cells."""
        return csv.reader(
            lines,
            delimiter=self.separator,
            quotechar=self.quote or '"',
            quoting=csv.QUOTE_NONE if self.quote is None else csv.QUOTE_MINIMAL,
            skipinitialspace=self.spaces_follow,
            strict=True,
        )


def found_table(head: list[str], columns: Columns, separators: tuple[str, ...]) -> Table:
    """Return the layout of a file.

    Args:
        head: the first lines of the file.
        columns: the columns to look for.
        separators: the possible separators, the most likely first.

    Raises:
        EventLogError: no row names all required columns, or the header names a column twice.
    """
    start = 0
    if head and (stated := _SEPARATOR_LINE.fullmatch(head[0])):
        start = 1
        separators = (stated[1],) if len(separators) > 1 else separators
    found = [table for separator in separators for table in possible_tables(head, separator, start)]
    return _with_literal_quotes(chosen_table(found, columns), head)


def chosen_table(found: list[Table], columns: Columns) -> Table:
    """Return the first of the possible layouts that has the columns; the errors are those of `found_table`."""
    tables = with_columns(found, columns)
    if not tables:
        raise _no_header(found, columns)
    table = min(tables, key=lambda each: each.header_line)
    doubled = {name for name, count in Counter(table.names).items() if name and count > 1}
    if doubled:
        raise EventLogError(table.header_line, f"names the column {min(doubled)!r} twice")
    return table


def with_columns(found: list[Table], columns: Columns) -> list[Table]:
    """Return the layouts that have the required columns: those with the exact names, if there are any."""
    exact = [table for table in found if not _missing(table.names, columns)]
    return exact or [table for each in found if (table := _respelled(each, columns))]


def possible_tables(head: list[str], separator: str, start: int = 0) -> Iterator[Table]:
    """Yield a layout for each of the first rows, as if that row were the header."""
    rows = csv.reader(head[start:], delimiter=separator)
    before = start
    try:
        for names in rows:
            if 0 < len(names) <= COLUMNS_MAX:
                yield Table(list(map(unguarded, names)), before + 1, start + rows.line_num, separator)
            before = start + rows.line_num
    except csv.Error:
        return


def _missing(names: list[str], columns: Columns) -> list[str]:
    return [name for name in columns.required if name not in names]


def _respelled(table: Table, columns: Columns) -> Table | None:
    """Return the table with the caller's spelling of the names, or None if a required column is missing."""
    names = [name.strip(_AROUND_NAMES) for name in table.names]
    if _missing(names, columns):
        names = _recased(names, columns)
        if _missing(names, columns):
            return None
    quoted = all(name.strip()[:1] == "'" == name.strip()[-1:] for name in table.names)
    spaces = any(name.startswith(" ") for name in table.names[1:])
    return replace(table, names=names, quote="'" if quoted else '"', spaces_follow=spaces, renamed=True)


def _recased(names: list[str], columns: Columns) -> list[str]:
    """Return the names in the caller's spelling: with the same letter case, and the same spaces or underscores.

    If all names of a header are in capitals or capitalised, a program changed them when it saved the file. So if the
    caller's column names are in lower case, the other columns were in lower case, too.
    """
    wanted = {_folded(name): name for name in columns.names}
    changed = any(names == [case(name) for name in names] for case in (str.upper, str.title, str.capitalize))
    if changed and all(name == name.lower() for name in columns.required):
        names = [name.lower() for name in names]
    return [wanted.get(_folded(name), name) for name in names]


def plain_name(cell: str) -> str:
    """Return the name of a column in a form that is equal for all its spellings."""
    return "_".join(cell.strip(_AROUND_NAMES).casefold().replace("_", " ").split())


def _folded(name: str) -> str:
    return "_".join(re.split(r"[\s_]+", name.casefold()))


def _with_literal_quotes(table: Table, head: list[str]) -> Table:
    """Return a table that treats quotes as text, if its tab-separated cells show that they are text."""
    header = "".join(head[table.header_line - 1 : table.lines_before])
    if table.separator != "\t" or '"' in header:
        return table
    if has_literal_quotes(head[table.lines_before :]):
        return replace(table, quote=None)
    return replace(table, quotes_are_unsure=table.quote == '"' and not table.spaces_follow)


def _no_header(found: list[Table], columns: Columns) -> EventLogError:
    """Return an error about the row that is most similar to the expected header."""
    if not found:
        return EventLogError(1, f"names no column {columns.required[0]!r}; the file has no columns")
    closest = min(found, key=lambda table: (len(_missing(table.names, columns)), table.header_line, -len(table.names)))
    names = ", ".join(f"{name!r:.100}" for name in closest.names[:NAMES_SHOWN_MAX])
    return EventLogError(
        closest.header_line, f"names no column {_missing(closest.names, columns)[0]!r}; its columns are {names}"
    )
