"""Write a journal's events as an event log that `import_rows` can read again.

JSON lines restore every event exactly. They reject the few events that JSON cannot represent; `export_msgpack`
accepts those too. CSV has the usual columns of event logs: the stream, the type, the time and the fields. Values that
are not text are written as JSON.
"""

import csv
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, TextIO

import msgspec

from calliope.errors import CalliopeError
from calliope.event_log.columns import EXACT_JSON_LINES, EXPORTED_CSV, TIME, Columns
from calliope.event_log.csv_formulas import guarded
from calliope.event_log.json_records import exact_json, plain_json
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.flow.source import Source
from calliope.limits import RESERVED
from calliope.runtime.terminal import without_controls

Record = RecordedEvent[UntypedEvent]

_encode_json = msgspec.json.Encoder().encode


class ExportError(CalliopeError):
    """An event cannot be exported in the chosen format.

    Attributes:
        position: the position of the event in the journal.
        option: the option that solves the problem, such as "form"; None if there is none.
    """

    def __init__(self, position: int, reason: str, option: str | None = None) -> None:
        self.position = position
        self.option = option
        super().__init__(f"the event at position {position} cannot be exported: {reason}")


async def export_json_lines(records: Source[Record], file: TextIO, columns: Columns = EXACT_JSON_LINES) -> int:
    """Write records as JSON lines; return their number.

    Args:
        records: the records.
        file: the file to write to.
        columns: the names of the fields that are not the event's own. If `exact` is set, an import restores the
            events exactly.

    Raises:
        ExportError: JSON cannot represent an event, or a field of an event has the name of a column.
    """
    written = 0
    async for record in records:
        row = _row(record, columns)
        try:
            text = _encode_json(row) if columns.exact is None else exact_json(row, row[columns.exact])
        except (TypeError, ValueError) as error:
            raise ExportError(record.position, f"{error}; msgpack supports it", "form") from error
        file.write(without_controls(text.decode()) + "\n")
        written += 1
    return written


async def export_csv(
    records: Source[Record], file: TextIO, columns: Columns = EXPORTED_CSV, *, delimiter: str = ","
) -> int:
    """Write records as CSV; return their number.

    The first line must name every field of every record, so this reads the records twice. Therefore the source must
    end, and must yield the same records again; any additional records of the second run are left out.

    CSV cannot restore Calliope's own streams. So they are left out, unless the source has no other records.

    Raises:
        ExportError: a field of an event has the name of a column, or a value is neither text nor representable as
            JSON.
    """
    ordinary = records.filter(lambda record: not record.stream_id.startswith(RESERVED))
    names, count = await _names_and_count(ordinary, columns)
    if count:
        records = ordinary
    else:
        names, count = await _names_and_count(records, columns)
    writer = csv.writer(CsvLines(file.write), delimiter=delimiter)
    writer.writerow([guarded(name, delimiter) for name in names])
    async for record in records.take(count):
        row = _row(record, columns)
        writer.writerow([_cell(record.position, name, row.get(name), delimiter) for name in names])
    return count


async def _names_and_count(records: Source[Record], columns: Columns) -> tuple[list[str], int]:
    names, count = dict.fromkeys(columns.required), 0
    async for record in records:
        for name in _fields(record):
            if type(name) is not str:
                reason = f"its key {name!r} is not text, which CSV columns require; msgpack supports it"
                raise ExportError(record.position, reason, "form")
            names[name] = None
        count += 1
    return list(names), count


class CsvLines:
    """Ends lines with only a line feed.

    The CSV writer itself ends lines with carriage return and line feed. Otherwise, some releases of Python do not
    quote a cell that contains a carriage return.
    """

    def __init__(self, write: Callable[[str], object]) -> None:
        self._write = write

    def write(self, line: str) -> None:
        """Write a line of the CSV writer."""
        self._write(line.removesuffix("\r\n") + "\n")


def _row(record: Record, columns: Columns) -> dict[str, Any]:
    data = record.data.data
    context = dict(_context(record, columns))
    if columns.exact is not None and not (isinstance(data, dict) and _DEFAULT_NAMES.isdisjoint(data)):
        context[columns.exact]["data"] = data
        return context
    fields = _fields(record)
    for name in columns.names:
        if name in fields:
            raise ExportError(record.position, f"its field {name!r} has the same name as a column; rename the column")
    return {**context, **fields}


_DEFAULT_NAMES = frozenset(EXACT_JSON_LINES.names)
"""The default column names. If an event has a field with such a name, its data goes into a separate field."""


def _fields(record: Record) -> dict[str, Any]:
    data = record.data.data
    return data if isinstance(data, dict) else {"data": data}


def _context(record: Record, columns: Columns) -> Iterator[tuple[str, Any]]:
    yield columns.stream, record.stream_id
    yield columns.type, record.type
    metadata = dict(record.metadata)
    own_time = metadata.pop(TIME) if _is_time(metadata.get(TIME)) else None
    timestamp = record.timestamp.isoformat()
    if columns.time is not None:
        yield columns.time, own_time or timestamp
    if columns.tags is not None and record.tags:
        yield columns.tags, sorted(record.tags)
    if columns.metadata is not None and metadata:
        yield columns.metadata, metadata
    if columns.schema_version is not None and record.schema_version != 1:
        yield columns.schema_version, record.schema_version
    if columns.exact is not None:
        yield columns.exact, {"id": record.id} if own_time is None else {"id": record.id, "recorded": timestamp}


def _is_time(value: object) -> bool:
    try:
        datetime.fromisoformat(value)  # type: ignore[arg-type] # other types raise TypeError
    except TypeError, ValueError:
        return False
    return True


def _cell(position: int, name: str, value: object, delimiter: str) -> str:
    """Return a value as text. Numbers need no guard, because spreadsheets do not take them for formulas."""
    if value is None:
        return ""
    if isinstance(value, str):
        return guarded(value, delimiter)
    if isinstance(value, datetime):
        return value.isoformat()
    try:
        text = plain_json(value, name)
    except ValueError as error:
        raise ExportError(position, f"{error}; msgpack supports it", "form") from error
    return guarded(text, delimiter) if isinstance(value, (list, dict)) else text
