"""The formats of event logs, chosen by a file's suffix or by name."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from calliope.event_log.columns import EXPORTED_CSV, EXPORTED_JSON_LINES, Columns
from calliope.event_log.msgpack_records import read_msgpack
from calliope.event_log.reading import LogReader, read_csv, read_json_lines, read_xes
from calliope.event_log.reading.json_rows import objects_of
from calliope.event_log.reading.table import HEADER_LINES_MAX, SEPARATORS, possible_tables
from calliope.event_log.reading.text import checked_encoding, lines_of, peeked
from calliope.event_log.reading.times import checked_time_format
from calliope.event_log.reading.xlsx import headers_of_xlsx, read_xlsx

FORMS = ("csv", "tsv", "jsonl", "json", "xes", "msgpack", "xlsx")

_BY_SUFFIX = {
    ".csv": "csv",
    ".tsv": "tsv",
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".json": "json",
    ".xes": "xes",
    ".msgpack": "msgpack",
    ".xlsx": "xlsx",
    ".xlsm": "xlsx",
}

XES_COLUMNS = Columns("case:concept:name", "concept:name", "time:timestamp")
"""The names that the XES standard gives the case, the activity and the time."""


def form_of(file: str) -> str:
    """Return the format of a file by its suffix; a further suffix `.gz` is ignored.

    Raises:
        ValueError: the suffix is unknown.
    """
    path = Path(file)
    suffix = Path(path.stem).suffix if path.suffix.lower() == ".gz" else path.suffix
    form = _BY_SUFFIX.get(suffix.lower())
    if suffix.lower() in (".xls", ".ods"):
        raise ValueError(f"{file!r} is a spreadsheet in another format than .xlsx; save it as .xlsx or CSV first")
    if form is None:
        raise ValueError(f"the suffix of {file!r} is not one of {', '.join(_BY_SUFFIX)}; state its format")
    return form


def columns_of(form: str, stream: str | None, event_type: str | None, time: str | None) -> Columns:
    """Return the columns that a user named; by default, those of an exported log or of the XES standard.

    Raises:
        ValueError: the column of the stream or of the type is missing, or one column is named twice.
    """
    if stream is None and event_type is None and time is None:
        if form == "xes":
            return XES_COLUMNS
        return EXPORTED_CSV if form in ("csv", "tsv", "xlsx") else EXPORTED_JSON_LINES
    if stream is None or event_type is None:
        raise ValueError("name both the column of the stream and the column of the type, or no column at all")
    return Columns(stream, event_type, time)


def possible_headers(form: str, file: BinaryIO) -> Iterator[list[str]]:
    """Yield possible lists of column names, the most likely first, for a caller that knows some of the names.

    For CSV, these are the first rows, split at each possible separator. For JSON, they are the fields of the first
    object.

    Raises:
        EventLogError: the file cannot be read.
    """
    if form in ("csv", "tsv"):
        head, *_ = peeked(lines_of(file), HEADER_LINES_MAX)
        for separator in SEPARATORS:
            yield from (table.names for table in possible_tables(head, separator))
    elif form == "xlsx":
        yield from headers_of_xlsx(file)
    elif form in ("json", "jsonl"):
        yield from (list(fields) for _, fields in islice(objects_of(file), 1))
    else:
        yield columns_of(form, None, None, None).names


def reader_of(
    form: str,
    delimiter: str | None = None,
    *,
    encoding: str | None = None,
    time_format: str | None = None,
    skip_incomplete: bool = False,
    sheet: str | None = None,
    tell: Callable[[str], None] = lambda finding: None,
) -> LogReader:
    """Return the reader for a format.

    The `option` of an `EventLogError` is the name of one of these arguments.

    Args:
        form: one of `FORMS`.
        delimiter: the character between cells. None means a tab in TSV, and in CSV the one found in the header.
        encoding: the encoding of the text, such as "cp1252". None means the one of the byte-order mark, or else
            UTF-8.
        time_format: the format of times that are ambiguous without it: "day-first", "month-first", "year-first",
            "excel-1904", "unix", or a pattern of `strptime`. Offsets of zones may follow or stand alone, separated by
            commas: "month-first,CST=-06:00".
        skip_incomplete: skip rows of CSV or a workbook without a stream, a type or a time, such as totals.
        sheet: the name of a sheet of a workbook. None means the only sheet that has the columns.
        tell: called with a description of each finding about a CSV file that is not plain CSV.

    Raises:
        ValueError: an argument has an invalid value, or does not apply to this format.
    """
    table = form in ("csv", "tsv")
    if not table and delimiter is not None:
        raise ValueError(f"only CSV has a delimiter; remove the delimiter {delimiter!r} for {form}")
    if form != "xlsx" and sheet is not None:
        raise ValueError(f"only a workbook has sheets; remove the sheet {sheet!r} for {form}")
    if not table and form != "xlsx" and skip_incomplete:
        raise ValueError(f"only CSV and xlsx have incomplete rows that can be left out, not {form}")
    if form in ("xes", "msgpack", "xlsx") and encoding is not None:
        raise ValueError(f"{form} defines its own encoding; remove the encoding {encoding!r}")
    if form == "msgpack":
        return read_msgpack
    if time_format is not None:
        time_format = checked_time_format(time_format)
    if form == "xlsx":
        return partial(read_xlsx, sheet=sheet, time_format=time_format, skip_incomplete=skip_incomplete, tell=tell)
    if form == "xes":
        return partial(read_xes, time_format=time_format)
    if encoding is not None:
        encoding = checked_encoding(encoding)
    if not table:
        return partial(read_json_lines, encoding=encoding, time_format=time_format)
    if delimiter is None and form == "tsv":
        delimiter = "\t"
    if delimiter is not None and (len(delimiter) != 1 or delimiter in '"\r\n'):
        raise ValueError(f"the delimiter must be one character, and no quote or line end, not {delimiter!r}")
    return partial(
        read_csv,
        delimiter=delimiter,
        encoding=encoding,
        time_format=time_format,
        skip_incomplete=skip_incomplete,
        tell=tell,
    )
