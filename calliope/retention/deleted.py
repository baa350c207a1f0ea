"""Notes of the streams that have left the journal as a whole. A store keeps no trace of them.

The relay of an outbox must know whether a stream has had a row and lost it, or has never existed. The row may come from
a backup of any age, so the notes stay. Only a journal that an outbox feeds has them.

Each step of a deletion saves one snapshot, with eight bytes of a digest for each stream. Its id has the highest
position of their events, so a reader skips the deletions of older streams.

Invariant: a note is durable before the ledger announces its deletion.
"""

from collections.abc import Sequence
from hashlib import blake2b

import msgspec

from calliope.retention.ledger import Deletion, Ledger
from calliope.stores.notes import ids_with, page_of_ids
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType, encode_plain
from calliope.stores.store import Store

OUTBOX_PREFIX = "calliope:outbox:"
"""A relay saves a snapshot whose id begins like this before it stores its first row."""

_PREFIX = "calliope:deleted:"
_TYPE = StoredType("calliope.deleted", 1)


async def has_outbox(store: Store) -> bool:
    """Return whether a journal may have got rows from an outbox."""
    return bool(await page_of_ids(store, OUTBOX_PREFIX, limit=1))


async def note_deletions(store: Store, deletions: Sequence[Deletion], timestamp: int) -> None:
    """Record durably that streams may be gone from now on, unless none of them can have events of an outbox."""
    if await has_outbox(store):
        payload = encode_plain(sorted(_digest(each.stream_id.encode()) for each in deletions))
        note_id = f"{_place(max(each.last_position for each in deletions))}:{_digest(payload).hex()}"
        await store.save_snapshot(StoredSnapshot(note_id, 0, _TYPE, timestamp, payload))


async def deleted_among(store: Store, ledger: Ledger, stream_ids: set[str], after: int) -> set[str]:
    """Return those streams that may have been deleted with an event from an outbox after a position.

    That is all of them if a note is damaged, or if a program without notes may have deleted such a stream.
    """
    if (ledger.noted_after or 0) > after:
        return stream_ids
    wanted = {_digest(each.encode()) for each in stream_ids}
    found = set[bytes]()
    async for note_id in ids_with(store, _PREFIX, after=_place(after + 1)):
        note = await store.load_snapshot(note_id, through=0)
        if note is None or note.payload is None:
            return stream_ids
        found |= wanted.intersection(msgspec.msgpack.decode(note.payload, type=list[bytes]))
    return {each for each in stream_ids if _digest(each.encode()) in found}


def _place(position: int) -> str:
    return f"{_PREFIX}{position:020}"


def _digest(content: bytes) -> bytes:
    return blake2b(content, digest_size=8).digest()
