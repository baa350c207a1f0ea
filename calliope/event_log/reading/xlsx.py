"""Read a sheet of an Excel workbook (.xlsx) with openpyxl, as if it were saved as CSV: every cell becomes text."""

import re
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import date, datetime, time
from itertools import islice, repeat
from operator import itemgetter
from typing import Any, BinaryIO

lazy import openpyxl.reader.excel
lazy import openpyxl.utils.datetime
lazy import openpyxl.worksheet._reader
lazy import openpyxl.xml.constants
lazy import openpyxl.xml.functions

from calliope.event_log.columns import Columns, LogRow
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.table import HEADER_LINES_MAX, Table, chosen_table, with_columns
from calliope.event_log.reading.table_rows import Tell, cells_of_column, rows_of_table
from calliope.event_log.reading.text import LINE_BYTES_MAX
from calliope.event_log.reading.times import TimeReader, order_among, telling
from calliope.event_log.reading.xlsx_archive import BoundedArchive

ROWS_MAX = 1_048_576
"""The number of rows that a sheet of Excel has."""

_MAIN = "{http://schemas.openxmlformats.org/spreadsheetml/2006/main}"
_ESCAPE = re.compile("_x([0-9A-Fa-f]{4})_")
_EAST_ASIAN_DATES = {*range(27, 37), *range(50, 59)}  # built-in formats that openpyxl takes for numbers


def read_xlsx(
    file: BinaryIO,
    columns: Columns,
    *,
    sheet: str | None = None,
    time_format: str | None = None,
    skip_incomplete: bool = False,
    tell: Tell = lambda finding: None,
) -> Iterator[LogRow]:
    """Yield the rows of a sheet. The default is the only sheet that has the columns; see `read_csv` for the rest.

    Raises:
        EventLogError: as `LogReader`. Its `line` is the number of the row.
    """
    sheets = _sheets(file)
    if sheet is not None and sheet not in sheets:
        raise _problem(f"has no sheet {sheet!r}; its sheets are {_listed(sheets)}", "sheet")
    names = [sheet] if sheet else [name for name in sheets if with_columns(_headers(sheets[name]), columns)]
    if len(names) > 1:
        raise _problem(f"has these columns in several sheets: {_listed(names)}; state the sheet", "sheet")
    chosen = sheets[next(iter(names or sheets))]
    table = chosen_table(_headers(chosen), columns)
    if len(sheets) > 1:
        tell(f"the sheet {chosen.title!r} is read")

    def cells() -> Iterator[tuple[int, list[str]]]:
        for line, values in islice(_cells(chosen), table.lines_before, None):
            if any(values):
                yield line, values + [""] * (len(table.names) - len(values))

    decided = telling(lambda: order_among(cells_of_column(columns.time, table, cells())), tell)
    read_time = TimeReader(time_format, decided)
    yield from rows_of_table(table, cells(), columns, read_time, skip_incomplete=skip_incomplete, tell=tell)


def headers_of_xlsx(file: BinaryIO) -> Iterator[list[str]]:
    """Yield the first rows of each sheet."""
    return (table.names for sheet in _sheets(file).values() for table in _headers(sheet))


def _sheets(file: BinaryIO) -> dict[str, Any]:
    try:
        excel = openpyxl.reader.excel
    except ModuleNotFoundError:
        raise _problem("needs openpyxl: pip install 'calliope-streams[logs]'") from None
    if not file.seekable():
        raise _problem("comes through a pipe; name its file instead")
    with _explained(1), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about styles and other features that openpyxl would not save again
        archive = BoundedArchive(file)
        reader = excel.ExcelReader(file, read_only=True, data_only=True, keep_links=False)
        reader.archive = archive
        reader.read_strings = archive.reading_strings(lambda: _read_strings(reader))
        reader.read()
    if not reader.wb.worksheets:
        raise _problem("has no sheet")
    return {sheet.title: sheet for sheet in reader.wb.worksheets}


def _read_strings(reader: Any) -> None:
    """Read the shared texts. openpyxl would delete every `x005F_`, which makes new escapes."""
    names, xml = openpyxl.xml.constants, openpyxl.xml.functions
    if (part := reader.package.find(names.SHARED_STRINGS)) is not None:
        with reader.archive.open(part.PartName[1:]) as source:
            for _, element in xml.iterparse(source):
                if element.tag == f"{_MAIN}si":
                    reader.shared_strings.append(_joined(element))
                    element.clear()


def _joined(text: Any) -> str:
    """Return the content of a text element. Each part with a font of its own has its own escapes."""
    parts = (text, *text.findall(f"{_MAIN}r"))
    return "".join(_unescaped(part.findtext(f"{_MAIN}t") or "") for part in parts)


def _unescaped(text: str) -> str:
    if "_x" not in text:
        return text
    units = _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)), text)
    return units.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")  # an emoji is two escapes


def _with_texts_and_dates(parse_cell: Callable[[Any], Any], workbook: Any) -> Callable[[Any], Any]:
    """Return a parser of cells that also unescapes texts and converts dates."""
    book, from_excel = vars(workbook), openpyxl.utils.datetime.from_excel
    dates = {index for index, style in enumerate(book["_cell_styles"]) if style.numFmtId in _EAST_ASIAN_DATES}
    dates.update(book["_date_formats"])

    def parse(element: Any) -> Any:
        cell = parse_cell(element)
        value, style, kind = cell["value"], cell["style_id"], element.get("t", "n")
        if value is None:
            return cell
        if kind == "inlineStr":
            cell["value"] = _joined(element.find(f"{_MAIN}is"))
        elif kind == "str":
            cell["value"] = _unescaped(value)
        elif kind == "n" and style in dates:
            with suppress(OverflowError, ValueError):  # the number stays; openpyxl would replace it with "#VALUE!"
                cell["value"] = from_excel(value, workbook.epoch, timedelta=style in book["_timedelta_formats"])
        return cell

    return parse


def _rows(sheet: Any) -> Iterator[tuple[Any, ...]]:
    """Yield the cells of each row.

    `iter_rows` would keep the height of every row, and leave out what is out of order or beyond the stated size.
    """
    line = 0
    with sheet._get_source() as source:  # noqa: SLF001
        parser = openpyxl.worksheet._reader.WorkSheetParser(  # noqa: SLF001
            source,
            sheet._shared_strings,  # noqa: SLF001
            data_only=True,
        )
        parser.parse_cell = _with_texts_and_dates(parser.parse_cell, sheet.parent)
        for number, cells in parser.parse():
            parser.row_dimensions.clear()
            if number > line:
                yield from repeat((), min(number - line - 1, ROWS_MAX))
                yield sheet._get_row(sorted(cells, key=itemgetter("column")))  # noqa: SLF001
                line = number
            elif any(cell["value"] is not None for cell in cells):
                raise ValueError(f"its row {number} follows row {line}; save the file in a spreadsheet")


def _headers(sheet: Any) -> list[Table]:
    tables: list[Table] = []
    size = 0
    for line, values in islice(_cells(sheet), HEADER_LINES_MAX):
        if any(values):
            tables.append(Table(values, line, line, ","))
        if (size := size + sum(map(len, values))) > LINE_BYTES_MAX:
            break
    return tables


def _cells(sheet: Any) -> Iterator[tuple[int, list[str]]]:
    rows = _rows(sheet)
    for line in range(1, ROWS_MAX + 2):
        with _explained(line):
            row = next(rows, None)
            if row is None:
                return
            values = [_text(cell) for cell in row]
        if sum(map(len, values)) > LINE_BYTES_MAX:  # many cells can refer to one long text
            raise EventLogError(line, f"is longer than {LINE_BYTES_MAX} bytes")
        yield line, values
    raise EventLogError(ROWS_MAX + 1, f"is beyond the {ROWS_MAX} rows that a sheet can have")


def _text(cell: Any) -> str:
    value = cell.value
    if isinstance(value, datetime) and value.time() == time() and "h" not in cell.number_format.lower():
        value = value.date()
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, bool):
        return "TRUE" if value else "FALSE"
    if isinstance(value, float):
        return repr(value).removesuffix(".0")
    return "" if value is None else str(value)


@contextmanager
def _explained(line: int) -> Iterator[None]:
    try:
        yield
    except EventLogError:
        raise
    except Exception as error:  # for a damaged file, openpyxl raises errors of nearly every class
        reason = f"is in a workbook that cannot be read: {(error.__cause__ or error)!s:.300}"
        raise EventLogError(line, reason) from error


def _problem(reason: str, option: str | None = None) -> EventLogError:
    return EventLogError(1, f"is in a workbook that {reason}", option)


def _listed(names: Any) -> str:
    return ", ".join(map(repr, names))[:300]
