"""The content of an event that does not depend on its journal: it is copied and compared."""

from collections.abc import Callable

import msgspec

from calliope.stores.record import Attributes, StoredRecord, minted_id

_encode = msgspec.msgpack.Encoder().encode

_FIELDS = ("stream", "sequence number", "type", "schema version", "time", "id", "tags", "metadata", "payload")


def copied_attributes(record: StoredRecord, journal_id: str) -> Attributes:
    """Return the attributes of the copy of a plain event; they include the id that the source journal derived."""
    attributes = record.attributes
    if attributes.event_id is not None:
        return attributes
    return msgspec.structs.replace(attributes, event_id=minted_id(journal_id, record.position))


def content_of(journal_id: str) -> Callable[[StoredRecord], bytes]:
    """Return a function that encodes the whole content of a record except its position.

    The bytes are equal if and only if the contents of the records are equal. They are a msgpack array of stream id,
    sequence number, type, schema version, time, id, tags, metadata and payload. The checksum of a copy covers these
    bytes.
    """

    def content(record: StoredRecord) -> bytes:
        attributes = record.attributes
        event_id = attributes.event_id
        if event_id is None:
            event_id = f"{journal_id}-{record.position}"
        return _encode(
            (
                record.stream_id,
                record.sequence_number,
                *record.type,
                record.timestamp,
                event_id,
                attributes.tags,
                attributes.metadata,
                record.payload,
            )
        )

    return content


def place_in_words(record: StoredRecord) -> str:
    """Return the name of an event for messages."""
    return f"event {record.sequence_number:,} of stream {record.stream_id!r}"


def difference(one: bytes, other: bytes) -> str:
    """Return the names of the fields in which two contents differ, for messages."""
    fields = zip(_FIELDS, msgspec.msgpack.decode(one), msgspec.msgpack.decode(other), strict=True)
    return ", ".join([name for name, ours, theirs in fields if _encode(ours) != _encode(theirs)])
