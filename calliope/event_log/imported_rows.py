"""The events that a journal already holds in the streams of an event log, so that no row is imported twice.

A row is identified by its content (stream, type, time, data), never by the name of the file or the number of the
line. So a file may be renamed, grow or be sorted differently, and only its new rows are imported. Rows with equal
content are counted: if the log has two of them and the stream has one, one more is imported. The stored event must have
the row's tags. It may have more, because a program that knows its class adds the declared ones.

All of this is stored in a temporary SQLite database, so memory does not grow with the log. The database stays in
memory while it is small. Its file disappears when the process ends, however it ends.
"""

from datetime import datetime
from hashlib import blake2b
from typing import Any, cast

import apsw
import msgspec

from calliope.event_log.columns import TIME
from calliope.events.codec import tagged_if_known
from calliope.events.values.offsets import OFFSET_MARK, TIMESTAMP_MARKS, decode_data
from calliope.stores.record import NewEvent, StoredRecord, decode_plain, encode_plain

CACHE_KIBIBYTES = 32 * 1024

_HASH_BYTES = 16
_encode_sorted = msgspec.msgpack.Encoder(order="sorted").encode

_TABLES = """
CREATE TABLE stream (stream_id TEXT PRIMARY KEY, version INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE found (fingerprint BLOB PRIMARY KEY, times INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE event_id (stream_id TEXT, id TEXT, fingerprint BLOB, PRIMARY KEY (stream_id, id)) STRICT, WITHOUT ROWID;
"""


def fingerprint(event: NewEvent | StoredRecord, stream_id: str, time: str | None) -> bytes:
    """Return a hash of an event's content, without its id, its position and the time of its import; then its tags.

    Args:
        event: the event.
        stream_id: the stream of the event.
        time: the time when the event happened; None if the log has no times. Different texts may represent the same
            time.
    """
    name, schema_version = event.type
    attributes, payload = event.attributes, event.payload
    if isinstance(event, StoredRecord):  # it may be older than the tags of its class
        attributes = tagged_if_known(NewEvent(event.type, payload, attributes)).attributes
    metadata = attributes.metadata
    if TIME in metadata:
        metadata = {key: value for key, value in metadata.items() if key != TIME}
    data = decode_data(payload)
    if any(mark in payload for mark in _TIME_MARKS):
        data = _comparable(data)
    said = [stream_id, name.strip(), schema_version, _instant(time), metadata, data]
    try:
        encoded = _encode_sorted(said)
    except TypeError:  # the encoder can sort only text keys
        encoded = _encode_sorted(_comparable(said))
    return blake2b(encoded, digest_size=_HASH_BYTES).digest() + encode_plain(attributes.tags)


def includes(stored: bytes, row: bytes) -> bool:
    """Return whether a stored event has the content and all tags of a row, by their fingerprints."""
    stored_tags, tags = decode_plain(stored[_HASH_BYTES:]), decode_plain(row[_HASH_BYTES:])
    return stored[:_HASH_BYTES] == row[:_HASH_BYTES] and set(stored_tags).issuperset(tags)


_TIME_MARKS = (*TIMESTAMP_MARKS, OFFSET_MARK)


def _instant(time: str | None) -> float | str | None:
    """Return a time in a form that is equal for all texts that represent it."""
    if time is None:
        return None
    try:
        instant = datetime.fromisoformat(time)
    except TypeError, ValueError:  # metadata of the same name that is not a time
        return time
    return instant.isoformat() if instant.tzinfo is None else instant.timestamp()


def _comparable(value: Any) -> Any:
    """Return a value with times as text, as in JSON exports, and with keys of all types in a fixed order."""
    if isinstance(value, datetime):
        return msgspec.to_builtins(value)
    if isinstance(value, dict):
        if all(type(key) is str for key in value):
            return {key: _comparable(item) for key, item in value.items()}
        return sorted([_encode_sorted(_comparable(key)), _comparable(item)] for key, item in value.items())
    return [_comparable(item) for item in value] if isinstance(value, (list, tuple)) else value


class Ledger:
    """Counts the stored events that no row of the log has matched yet.

    Attributes:
        is_empty: whether no stored event was added yet.
        taken: how many stored events rows have matched.
    """

    def __init__(self) -> None:
        self._connection = apsw.Connection("")
        self._connection.pragma("journal_mode", "off")
        self._connection.pragma("cache_size", -CACHE_KIBIBYTES)
        self._connection.execute(_TABLES)
        self._connection.execute("BEGIN")
        self.is_empty = True
        self.taken = 0

    def version(self, stream_id: str) -> int | None:
        """Return the last known sequence number of a stream, or None if the stream is unknown."""
        return cast("int | None", self._get("SELECT version FROM stream WHERE stream_id = ?", stream_id))

    def set_version(self, stream_id: str, version: int) -> None:
        """Record the last known sequence number of a stream."""
        self._connection.execute("INSERT OR REPLACE INTO stream VALUES (?, ?)", (stream_id, version))

    def add(self, mark: bytes) -> None:
        """Record the fingerprint of a stored event."""
        self.is_empty = False
        self._connection.execute(
            "INSERT INTO found VALUES (?, 1) ON CONFLICT (fingerprint) DO UPDATE SET times = times + 1", (mark,)
        )

    def take(self, mark: bytes) -> bool:
        """Return whether a stored event matches a row; the event then matches no other row."""
        if self._take(mark):
            return True
        content = mark[:_HASH_BYTES]
        sql = "SELECT fingerprint FROM found WHERE fingerprint > ? AND fingerprint < ? AND times > 0"
        rows = cast(list[tuple[bytes]], self._connection.execute(sql, (content, content + b"\xff")).fetchall())
        return any(includes(stored, mark) and self._take(stored) for (stored,) in rows)

    def _take(self, mark: bytes) -> bool:
        self._connection.execute("UPDATE found SET times = times - 1 WHERE fingerprint = ? AND times > 0", (mark,))
        matched = self._connection.changes()
        self.taken += matched
        return matched > 0

    def add_id(self, stream_id: str, event_id: str, mark: bytes) -> None:
        """Record the id and the fingerprint of an event that is stored or will be."""
        self._connection.execute("INSERT OR IGNORE INTO event_id VALUES (?, ?, ?)", (stream_id, event_id, mark))

    def mark_of(self, stream_id: str, event_id: str) -> bytes | None:
        """Return the fingerprint of the event with this id, or None if there is no such event."""
        sql = "SELECT fingerprint FROM event_id WHERE stream_id = ? AND id = ?"
        return cast("bytes | None", self._get(sql, stream_id, event_id))

    def close(self) -> None:
        """Delete the ledger."""
        self._connection.close()

    def _get(self, sql: str, *bindings: str) -> object:
        return self._connection.execute(sql, bindings).get
