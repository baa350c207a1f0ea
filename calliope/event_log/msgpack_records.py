"""Events as a stream of msgpack objects (https://msgpack.org). This format preserves every event exactly.

Every object is a map: stream, type, schema_version, id, recorded (when the event was persisted), tags, metadata,
data.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Any, BinaryIO

import msgpack  # type: ignore[import-untyped]
import msgspec

from calliope.errors import CalliopeError
from calliope.event_log.columns import Columns, LogRow
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.text import PIECE_BYTES
from calliope.event_log.restoring import microseconds_of, restored_row
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.events.values.offsets import decode_data, times_from_text, times_to_text
from calliope.flow.source import Source

OBJECT_BYTES_MAX = 1024 * 1024
"""The maximum size of an object; a record of a journal is smaller than one MiB."""


class _Object(msgspec.Struct, forbid_unknown_fields=True):
    """The object for one event. Its data stays encoded."""

    stream: str
    type: str
    id: str
    recorded: datetime
    data: msgspec.Raw
    schema_version: int = 1
    tags: list[str] = []
    metadata: dict[str, Any] = {}


_decode = msgspec.msgpack.Decoder(_Object).decode


async def export_msgpack(records: Source[RecordedEvent[UntypedEvent]], file: BinaryIO) -> int:
    """Write records as msgpack objects; return their number."""
    packer = msgpack.Packer(datetime=True, default=_extension)
    written = 0
    async for record in records:
        fields = {
            "stream": record.stream_id,
            "type": record.type,
            "schema_version": record.schema_version,
            "id": record.id,
            "recorded": record.timestamp,
            "tags": sorted(record.tags),
            "metadata": times_to_text(dict(record.metadata)),
            "data": times_to_text(record.data.data),
        }
        file.write(packer.pack(fields))
        written += 1
    return written


def _extension(value: object) -> object:
    """Convert an extension type in an event to the one of the `msgpack` library."""
    if isinstance(value, msgspec.msgpack.Ext):
        return msgpack.ExtType(value.code, bytes(value.data))
    raise TypeError(f"{value!r} cannot be written as msgpack")


def read_msgpack(file: BinaryIO, _: Columns | None = None) -> Iterator[LogRow]:
    """Yield the rows of a stream of msgpack objects, as written by `export_msgpack`.

    Raises:
        EventLogError: an object is damaged, is not an event, or cannot be stored in a journal. Its `line` is the
            number of the object, counted from 1.
    """
    for number, data in enumerate(_objects(file), 1):
        try:
            found = _decode(data)
            event = UntypedEvent(found.type, decode_data(bytes(found.data)), found.schema_version)
            yield restored_row(
                number,
                found.stream,
                event,
                event_id=found.id,
                timestamp=microseconds_of(found.recorded),
                tags=found.tags,
                metadata=times_from_text(found.metadata),
            )
        except (CalliopeError, TypeError, ValueError, RecursionError) as error:
            raise EventLogError(number, f"cannot be imported: {error}", unit="object") from error


def _objects(file: BinaryIO) -> Iterator[bytes]:
    """Yield the bytes of each object. `skip` finds the end of an object without building any of its values."""
    unpacker = msgpack.Unpacker(max_buffer_size=OBJECT_BYTES_MAX + PIECE_BYTES)
    buffer, start, number = bytearray(), 0, 1
    while data := file.read(PIECE_BYTES):
        buffer += data
        try:
            unpacker.feed(data)
            while True:
                unpacker.skip()
                end = unpacker.tell()
                yield bytes(buffer[: end - start])
                del buffer[: end - start]
                start, number = end, number + 1
        except msgpack.OutOfData:
            if len(buffer) > OBJECT_BYTES_MAX:  # the unpacker's own limit does not count the parts that it has passed
                raise EventLogError(number, f"is longer than {OBJECT_BYTES_MAX} bytes", unit="object") from None
        except (ValueError, msgpack.UnpackException) as error:
            raise EventLogError(
                number, f"is not valid msgpack: {str(error) or type(error).__name__}", unit="object"
            ) from error
    if buffer:
        raise EventLogError(number, "is cut off: the file ends within it", unit="object")
