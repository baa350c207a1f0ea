"""Stores the bases from which long versions differ; `stores/replica/bases.py` explains them.

Each base is a row of `replica_fact` named `version-base/STREAM/POSITION`. Its value is the sequence number of its first
event, the end of the log after its commit (eight bytes each) and its CRC-32 (four bytes, all little-endian), followed
by the whole version. A table of its own would need the schema's owner, new grants, and a change on each subscriber of a
publication. Every role already reads this table, and every writer of replicated streams writes it.
"""

import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from calliope.errors import CorruptRecordError
from calliope.limits import POSITION_MAX
from calliope.stores.postgres.additions import FORMAT_WITH_BASES
from calliope.stores.postgres.client.rows import Connection, fetched, fetched_value, insert_statement, inserted
from calliope.stores.record import BaseKey
from calliope.stores.replica.bases import Bases, BaseStart, NewBases, thinned_bases, unused_bases
from calliope.stores.replica.short_entries import SHORT_BODY
from calliope.stores.versioned import LogEntry

BASE_FACTS = "version-base/"
"""The beginning of the names of these rows."""

_HEAD = struct.Struct("<qqI")

_STARTS = (
    f"SELECT name, substr(value, 1, {_HEAD.size}) FROM replica_fact WHERE name BETWEEN %(first)s AND %(last)s"
    " ORDER BY name DESC LIMIT %(limit)s"
)
_VERSIONS = f"SELECT name, substr(value, {_HEAD.size + 1}) FROM replica_fact WHERE name = ANY (%(names)s::text[])"
_INSERT = insert_statement("replica_fact", "text", "bytea")

# Readers of this format expect the tables of removals, which an old journal may lack: see `additions.py`.
_MAY_ADD = "SELECT to_regclass('removed_start') IS NOT NULL AND has_table_privilege('replica_fact', 'INSERT')"
_FIRST_ENTRY = "SELECT min(position) FROM log_entry WHERE kind = 'events'"
_WITH_BASES = (  # NULL for a stream that has disappeared
    "SELECT number, (SELECT coalesce(through, 0) FROM stream LEFT JOIN removed_start ON removed_start.stream = id"
    " WHERE id = number) FROM (SELECT DISTINCT split_part(name, '/', 2)::bigint AS number FROM replica_fact"
    " WHERE starts_with(name, %(prefix)s)) AS owners"
)
_SHORT_BODIES = (
    "SELECT position, body FROM log_entry WHERE position > %(after)s AND substr(body, 1, 1) = %(start)s"
    " ORDER BY position LIMIT 1024"
)


class _PostgresBaseRows:
    """Implements `BaseRows`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def version(self, key: BaseKey) -> bytes | None:
        return self.versions([key]).get(key)

    def versions(self, keys: Sequence[BaseKey]) -> Mapping[BaseKey, bytes]:
        named = {_name(*key[:2]): key for key in keys}
        return {named[name]: version for name, version in fetched(self._connection, _VERSIONS, {"names": [*named]})}

    def newest(self, stream: int) -> BaseStart | None:
        return next(iter(_starts(self._connection, stream, 1)), None)

    def may_add(self) -> bool:
        return bool(fetched_value(self._connection, _MAY_ADD))


def bases_of(connection: Connection) -> Bases:
    """Return the bases of a journal, as one connection sees them."""
    return Bases(_PostgresBaseRows(connection))


def insert_bases(connection: Connection, new: NewBases) -> None:
    """Insert bases, and set their format. Do not wait for the server's answers."""
    if new:
        rows = [
            (_name(stream, position), _HEAD.pack(sequence_number, log_position, checksum) + version)
            for ((stream, position, checksum), sequence_number, log_position), version in new
        ]
        inserted(connection, _INSERT, rows)
        connection.execute("UPDATE journal SET format = %s WHERE format < %s", [FORMAT_WITH_BASES] * 2)


def delete_unused_bases(connection: Connection, stream: int, removed_through: int) -> None:
    """Delete the bases that a stream no longer needs, after its rows up to a sequence number were removed."""
    if starts := _starts(connection, stream, POSITION_MAX):
        first_entry = fetched_value(connection, _FIRST_ENTRY) or POSITION_MAX
        _delete(connection, unused_bases(starts, removed_through, first_entry, partial(_writers, connection, stream)))


def delete_thinned_bases(connection: Connection) -> None:
    """Delete the bases that only deleted events had used."""
    streams = [
        (_starts(connection, stream, POSITION_MAX), through, partial(_writers, connection, stream))
        for stream, through in fetched(connection, _WITH_BASES, {"prefix": BASE_FACTS})
    ]

    def short_bodies() -> Iterator[bytes]:
        after = 0
        while rows := fetched(connection, _SHORT_BODIES, {"start": SHORT_BODY, "after": after}):
            yield from (body for _, body in rows)
            after = rows[-1][0]

    _delete(connection, thinned_bases(streams, short_bodies))


def _writers(connection: Connection, stream: int) -> list[bytes]:
    rows = fetched(connection, "SELECT observed FROM stream_version WHERE stream = %(stream)s", {"stream": stream})
    return [observed for (observed,) in rows]


def _delete(connection: Connection, keys: Sequence[BaseKey]) -> None:
    if names := [_name(*key[:2]) for key in keys]:
        connection.execute("DELETE FROM replica_fact WHERE name = ANY (%s::text[])", (names,))


def entries_for_tail(bases: Bases, rows: list[tuple[int, LogEntry]], bytes_max: int) -> list[tuple[int, LogEntry]]:
    """Return the first entries of some rows, up to a size and before the first one whose versions are unreadable."""
    entries: list[tuple[int, LogEntry]] = []
    for position, stored in rows:
        entry = bases.whole(stored)
        bytes_max -= len(entry.body)
        if bytes_max < 0 or entry.body[:1] == SHORT_BODY:
            break
        entries.append((position, entry))
    return entries


def read_again_if_damaged[T](read: Callable[[], T]) -> T:
    """Return a page. Damage counts only if two reads in a row find the same.

    A page is read without a transaction, so archiving can delete its rows and their base between two statements. The
    next read then no longer finds these rows.
    """
    found = None
    while True:
        try:
            return read()
        except CorruptRecordError as error:
            if error.detail == found:
                raise
            found = error.detail


def _name(stream: int, position: int) -> str:
    return f"{BASE_FACTS}{stream}/{position:019}"


def _starts(connection: Connection, stream: int, limit: int) -> list[BaseStart]:
    """Return the newest bases of a stream, in order."""
    asked = {"first": _name(stream, 0), "last": _name(stream, POSITION_MAX), "limit": limit}
    starts = []
    for name, head in reversed(fetched(connection, _STARTS, asked)):
        sequence_number, log_position, checksum = _HEAD.unpack(head.ljust(_HEAD.size, b"\0"))  # it may be damaged
        starts.append(BaseStart((stream, int(name.rpartition("/")[2]), checksum), sequence_number, log_position))
    return starts
