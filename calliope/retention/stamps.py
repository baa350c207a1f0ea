"""The stamps of removed events. A stamp tells nothing about a payload; see `events/bookmark.py`.

A view or a client names its last event by a bookmark. After a restore another event has that position. This
must show even if that event was removed, and however the journal was restored, so a removal keeps the stamp.

The ledger collects stamps until they fill a note. A note is never changed, so removers need no lock. Its id has its
highest and its lowest position. Only the notes with the highest positions stay, so that retention bounds a journal.

Invariant: a note is durable before the ledger drops its stamps.
"""

from collections.abc import Iterable
from contextlib import suppress
from zlib import crc32

import msgspec

from calliope.errors import CorruptRecordError
from calliope.events.bookmark import stamp_of
from calliope.retention.stream_ends import PAGE_RECORDS, records_left
from calliope.stores.notes import ids_with
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredRecord, StoredType, encode_plain
from calliope.stores.store import Store

Stamps = tuple[tuple[int, int], ...]
"""Pairs of a position and the stamp of its event."""

NOTE_STAMPS_MIN, NOTE_STAMPS_MAX = 256, 2_048
"""How many stamps a note has."""

NOTES_KEPT = 250
"""So the notes have at most 6 MB, or 8 MB with positions above 32 bits."""

STREAM_STAMPS_MAX = 16_384
"""How many of a stream's last events are read before the stream is deleted."""

_PREFIX = "calliope:stamps:"
_TYPE = StoredType("calliope.stamps", 1)


def stamps_of(records: Iterable[StoredRecord]) -> Stamps:
    """Return the stamps of records."""
    return tuple([(record.position, stamp_of(record)) for record in records])


async def stamps_in(store: Store, stream_id: str, through: int) -> Stamps:
    """Return the stamps of a plain stream's last events, up to a sequence number."""
    found: Stamps = ()
    after = max(through - STREAM_STAMPS_MAX, 0)
    with suppress(CorruptRecordError):  # damage must not prevent a deletion
        while after < through and (page := await records_left(store, stream_id, after, PAGE_RECORDS)):
            found += stamps_of(record for record in page if record.sequence_number <= through)
            after = page[-1].sequence_number
    return found


async def note_stamps(store: Store, stamps: Stamps, timestamp: int) -> Stamps:
    """Save stamps in notes; return the rest, which does not fill a note."""
    rest = sorted(set(stamps))
    if len(rest) < NOTE_STAMPS_MIN:
        return tuple(rest)
    while len(rest) >= NOTE_STAMPS_MIN:
        some, rest = rest[:NOTE_STAMPS_MAX], rest[NOTE_STAMPS_MAX:]
        payload = encode_plain(some)
        note_id = f"{_PREFIX}{some[-1][0]:020}:{some[0][0]}:{crc32(payload):08x}"
        await store.save_snapshot(StoredSnapshot(note_id, 0, _TYPE, timestamp, payload))
    for note_id in [each async for each in ids_with(store, _PREFIX)][:-NOTES_KEPT]:
        await store.delete_snapshots(note_id, keep=0)
    return tuple(rest)


async def noted_stamp(store: Store, position: int) -> int | None:
    """Return the stamp that a note has for a position, or None."""
    async for note_id in ids_with(store, _PREFIX, after=f"{_PREFIX}{position:020}"):
        note = await store.load_snapshot(note_id, through=0) if int(note_id.split(":")[-2]) <= position else None
        if note is not None and note.payload is not None:
            stamps = dict[int, int](msgspec.msgpack.decode(note.payload, type=Stamps))
            if position in stamps:
                return stamps[position]
    return None
