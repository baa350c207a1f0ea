"""The checksums of removed events.

A view or a client names its last event by position and checksum. After a restore another event has that position. This
must show even if that event was removed, and however the journal was restored, so a removal keeps the checksum.

The ledger collects checksums until they fill a note. A note is never changed, so removers need no lock. Its id has its
highest and its lowest position. Only the notes with the highest positions stay, so that retention bounds a journal.

Invariant: a note is durable before the ledger drops its checksums.
"""

from collections.abc import Iterable
from contextlib import suppress
from zlib import crc32

import msgspec

from calliope.errors import CorruptRecordError
from calliope.events.recorded_event import RecordedEvent
from calliope.retention.stream_ends import PAGE_RECORDS, records_left
from calliope.stores.notes import ids_with
from calliope.stores.protocol import EventStore, StoredSnapshot
from calliope.stores.record import StoredRecord, StoredType, encode_plain

Checksums = tuple[tuple[int, int], ...]
"""Pairs of a position and the checksum of its event."""

NOTE_CHECKSUMS_MIN, NOTE_CHECKSUMS_MAX = 256, 2_048
"""How many checksums a note has."""

NOTES_KEPT = 250
"""So the notes have at most 6 MB, or 8 MB with positions above 32 bits."""

STREAM_CHECKSUMS_MAX = 16_384
"""How many of a stream's last events are read before the stream is deleted."""

_PREFIX = "calliope:checksums:"
_TYPE = StoredType("calliope.checksums", 1)


def checksums_of(records: Iterable[StoredRecord]) -> Checksums:
    """Return the checksums of records."""
    return tuple([(record.position, RecordedEvent(record, None, "").checksum) for record in records])


async def checksums_in(store: EventStore, stream_id: str, through: int) -> Checksums:
    """Return the checksums of a plain stream's last events, up to a sequence number."""
    found: Checksums = ()
    after = max(through - STREAM_CHECKSUMS_MAX, 0)
    with suppress(CorruptRecordError):  # damage must not prevent a deletion
        while after < through and (page := await records_left(store, stream_id, after, PAGE_RECORDS)):
            found += checksums_of(record for record in page if record.sequence_number <= through)
            after = page[-1].sequence_number
    return found


async def note_checksums(store: EventStore, checksums: Checksums, timestamp: int) -> Checksums:
    """Save checksums in notes; return the rest, which does not fill a note."""
    rest = sorted(set(checksums))
    if len(rest) < NOTE_CHECKSUMS_MIN:
        return tuple(rest)
    while len(rest) >= NOTE_CHECKSUMS_MIN:
        some, rest = rest[:NOTE_CHECKSUMS_MAX], rest[NOTE_CHECKSUMS_MAX:]
        payload = encode_plain(some)
        note_id = f"{_PREFIX}{some[-1][0]:020}:{some[0][0]}:{crc32(payload):08x}"
        await store.save_snapshot(StoredSnapshot(note_id, 0, _TYPE, timestamp, payload))
    for note_id in [each async for each in ids_with(store, _PREFIX)][:-NOTES_KEPT]:
        await store.delete_snapshots(note_id, keep=0)
    return tuple(rest)


async def noted_checksum(store: EventStore, position: int) -> int | None:
    """Return the checksum that a note has for a position, or None."""
    async for note_id in ids_with(store, _PREFIX, after=f"{_PREFIX}{position:020}"):
        note = await store.load_snapshot(note_id, through=0) if int(note_id.split(":")[-2]) <= position else None
        if note is not None and note.payload is not None:
            checksums = dict[int, int](msgspec.msgpack.decode(note.payload, type=Checksums))
            if position in checksums:
                return checksums[position]
    return None
