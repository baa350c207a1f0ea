"""The meaning of the columns of an event log, and the conversion of a row into an event."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from calliope.context import current_metadata
from calliope.errors import CalliopeError
from calliope.event_log.problems import TIME_FORMAT, EventLogError, UnclearValueError
from calliope.events.bases import with_bases
from calliope.events.codec import EventCodec, UntypedEvent
from calliope.limits import STREAM_ID_BYTES_MAX, checked_text
from calliope.stores.record import NO_ATTRIBUTES, Attributes, NewEvent
from calliope.streams.persisting import append_request

TEXT_SHOWN_MAX = 60
"""The maximum number of characters of an incomplete row that an error shows."""

TIME = "time"
"""The metadata key for the time that the log gives an event."""


@dataclass(frozen=True)
class Columns:
    """The columns of an event log that have a special meaning. All other columns are the event's own data.

    Attributes:
        stream: the column with the stream id.
        type: the column with the event type.
        time: the column with the time when the event happened, in ISO 8601; None if the log has no times.
        tags: the column with the tags, a list of strings; optional in a row.
        metadata: the column with further metadata, an object; optional in a row.
        schema_version: the column with the schema version of the data; 1 if a row has none.
        exact: the column with everything else that is needed to restore the event exactly: see `json_records`.
    """

    stream: str
    type: str
    time: str | None = None
    tags: str | None = None
    metadata: str | None = None
    schema_version: str | None = None
    exact: str | None = None

    def __post_init__(self) -> None:
        names = self.names
        if len(set(names)) < len(names):
            raise ValueError(f"each column may have only one meaning, but a name occurs twice: {', '.join(names)}")

    @property
    def names(self) -> list[str]:
        """The names of all columns with a special meaning, required or optional."""
        names = (self.stream, self.type, self.time, self.tags, self.metadata, self.schema_version, self.exact)
        return [name for name in names if name is not None]

    @property
    def required(self) -> list[str]:
        """The columns that every row must have."""
        return [name for name in (self.stream, self.type, self.time) if name is not None]


EXPORTED_CSV = Columns("stream", "type", TIME)
"""The default columns of `export_csv`."""

EXPORTED_JSON_LINES = Columns("stream", "type", TIME, "tags", "metadata", "schema_version")
"""The columns of a log with everything except the ids of events and the times when they were persisted."""

EXACT_JSON_LINES = replace(EXPORTED_JSON_LINES, exact="calliope")
"""The default columns of `export_json_lines`."""


class LogRow(NamedTuple):
    """One row, checked and encoded.

    Attributes:
        line: the line where the row begins, counted from 1.
        stream_id: the stream of the event.
        event: the event.
    """

    line: int
    stream_id: str
    event: NewEvent


_codec = EventCodec(UntypedEvent, marked=lambda _: ())  # the import encrypts later, with the keys of its journal


ReadTime = Callable[[object], str]
"""Returns a time in ISO 8601; see `TimeReader`."""


def row_from(line: int, fields: dict[str, Any], columns: Columns, read_time: ReadTime) -> LogRow:
    """Convert the fields of a line into a row. This empties `fields`.

    Raises:
        EventLogError: a required field is missing, or no journal could store the event.
    """
    for name in columns.required:
        if fields.get(name) in (None, ""):
            others = ", ".join(map(repr, fields))[:TEXT_SHOWN_MAX]
            raise EventLogError(
                line, f"has no {name!r}" + (f"; it has {others}" if name not in fields and others else "")
            )
    try:
        return _row(line, fields, columns, read_time)
    except (CalliopeError, TypeError, ValueError) as error:
        option = error.option if isinstance(error, UnclearValueError) else None
        raise EventLogError(line, f"cannot be imported: {error}", option) from error


def _row(line: int, fields: dict[str, Any], columns: Columns, read_time: ReadTime) -> LogRow:
    stream_id = fields.pop(columns.stream)
    if type(stream_id) is int:
        stream_id = str(stream_id)
    checked_text(columns.stream, stream_id, STREAM_ID_BYTES_MAX)
    event_type = checked_text(columns.type, fields.pop(columns.type), 2**31)
    metadata: dict[str, Any] = _taken(fields, columns.metadata, dict, {})
    if columns.time is not None:
        metadata = {**metadata, TIME: _checked_time(columns.time, fields.pop(columns.time), read_time)}
    tags: list[str] = _taken(fields, columns.tags, list, [])
    schema_version: int = _taken(fields, columns.schema_version, int, 1)
    event = UntypedEvent(event_type, fields, schema_version)
    if columns.metadata is None and not tags and not current_metadata():  # fast path: only the time needs a check
        attributes = Attributes(None, (), metadata) if metadata else NO_ATTRIBUTES
        new = _codec.new_event(event, attributes)
        return LogRow(line, stream_id, with_bases([new], _codec.bases)[0] if _codec.bases else new)
    request = append_request(stream_id, "plain", _codec, event, 0, tags=tags, metadata=metadata)
    return LogRow(line, stream_id, request.events[0])


def _checked_time(name: str, value: object, read_time: ReadTime) -> str:
    try:
        return read_time(value)
    except UnclearValueError as error:
        raise UnclearValueError(f"{name} {value!r:.200} is unclear: {error}", error.option) from None
    except ValueError, OverflowError:
        reason = f"{name} must be a time in ISO 8601, not {value!r:.200}; if it is in another format, state the format"
        raise UnclearValueError(reason, TIME_FORMAT) from None


def _taken(fields: dict[str, Any], name: str | None, kind: type, default: Any) -> Any:
    """Remove an optional column from a row and return its value."""
    value = default if name is None else fields.pop(name, default)
    if type(value) is not kind:
        raise TypeError(f"{name} must be {_JSON_NAMES[kind]}, not {value!r:.200}")
    return value


_JSON_NAMES = {dict: "an object", list: "a list", int: "a whole number"}
