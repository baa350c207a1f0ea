"""Split tab-separated text, where quotes may enclose a cell or be part of its text.

The registered format (text/tab-separated-values) has no quotes. Spreadsheets quote a cell only if it contains a tab, a
line end, a quote or, in Excel, a comma. So if a cell starts with a quote in any other way, the file does not come from
a spreadsheet, and its quotes are text.
"""

import csv
import re
from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from calliope.event_log.reading.text import LINE_BYTES_MAX

_NEEDS_QUOTES = re.compile(r'[\t\r\n",]')


class _Attempt(NamedTuple):
    """An attempt to read one row as a spreadsheet writes it.

    Attributes:
        cells: its cells; None if no spreadsheet wrote it.
        lines: the lines that the attempt has read.
        is_cut_off: whether the lines ended within quotes.
    """

    cells: list[str] | None
    lines: list[str]
    is_cut_off: bool = False


def has_literal_quotes(head: list[str]) -> bool:
    """Return whether the first rows of a file show that its quotes are text."""
    lines = iter(head)
    for line in lines:
        attempt = _attempt(line, lines)
        if attempt.cells is None:
            return not attempt.is_cut_off  # the closing quote may follow after these lines
    return False


def rows_between_tabs(lines: Iterator[str], first: int) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the cells of each row. After a quote that is text, all further quotes are text.

    Args:
        lines: the lines, with their ends.
        first: the number of the first line.
    """
    number = first
    for line in lines:
        if '"' not in line:
            yield number, _split(line)
            number += 1
            continue
        attempt = _attempt(line, lines)
        if attempt.cells is None:
            yield from enumerate(map(_split, chain(attempt.lines, lines)), number)
            return
        yield number, attempt.cells
        number += len(attempt.lines)


def _split(line: str) -> list[str]:
    return line.rstrip("\r\n").split("\t")


def _attempt(first: str, following: Iterator[str]) -> _Attempt:
    taken: list[str] = []
    ended = False

    def lines() -> Iterator[str]:
        nonlocal ended
        size = 0
        for line in chain([first], following):
            taken.append(line)
            if (size := size + len(line)) > LINE_BYTES_MAX:
                break
            yield line
        ended = True

    try:
        cells = next(csv.reader(lines(), delimiter="\t", strict=True), None)
    except csv.Error:
        return _Attempt(None, taken, ended)
    return _Attempt(cells if cells is not None and _quotes_are_necessary(cells, "".join(taken)) else None, taken)


def _quotes_are_necessary(cells: list[str], text: str) -> bool:
    """Return whether each cell that is quoted in the text of a row needs its quotes."""
    place = 0
    for cell in cells:
        if text.startswith('"', place):
            if not _NEEDS_QUOTES.search(cell):
                return False
            place += cell.count('"') + 2
        place += len(cell) + 1
    return True
