"""The output of `calliope import --dry-run`: the first events as they would be stored, and how many rows are valid."""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from calliope.event_log import LogRow
from calliope.event_log.reserved import check_restorable
from calliope.event_log.restoring import RecordedRow
from calliope.events.values.offsets import decode_data, times_from_text
from calliope.runtime.instants import datetime_of
from replication.complaints import printable
from replication.http_api.plain_values import as_json

EVENTS_SHOWN_MAX = 10

_encode_json = msgspec.json.Encoder().encode


def preview(rows: Iterable[LogRow]) -> Iterator[str]:
    """Yield the lines to show. This reads all rows, to find invalid ones.

    Raises:
        EventLogError: a row cannot be imported. The rows before it were shown.
    """
    count, streams = 0, set[int]()
    for row in rows:
        check_restorable(row)
        count += 1
        streams.add(hash(row.stream_id))
        if count <= EVENTS_SHOWN_MAX:
            yield _shown(row)
    if count > EVENTS_SHOWN_MAX:
        yield f"… and {count - EVENTS_SHOWN_MAX:,} more"
    yield f"{count:,} events in {len(streams):,} streams can be imported; nothing was written"


def _shown(row: LogRow) -> str:
    event, attributes = row.event, row.event.attributes
    parts = {
        "stream": row.stream_id,
        "type": event.type.name,
        "schema_version": event.type.schema_version if event.type.schema_version > 1 else None,
        "id": attributes.event_id,
        "timestamp": datetime_of(row.timestamp) if isinstance(row, RecordedRow) else None,
        "tags": attributes.tags or None,
        "metadata": _readable(times_from_text(attributes.metadata)) or None,
        "data": _readable(decode_data(event.payload)),
    }
    return printable(_encode_json({name: part for name, part in parts.items() if part is not None}).decode())


def _readable(value: Any) -> Any:
    """Return a value as JSON for people. Unlike `as_json`, it does not mark objects that look like special values."""
    if isinstance(value, dict) and all(type(key) is str for key in value):
        return {key: _readable(item) for key, item in value.items()}
    return [_readable(item) for item in value] if isinstance(value, list) else as_json(value)
