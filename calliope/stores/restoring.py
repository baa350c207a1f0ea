"""Exact copies of a journal, which `Store.take_id` and `Store.restore` make, and the record of a restore.

Offsets, skipped events, the ledger of removed events, the archive and the ids of events all refer to a journal's id
and its positions. A copy that has both is the same journal, and nothing that refers to them needs a translation.
"""

from hashlib import blake2s
from secrets import token_hex
from typing import NamedTuple

from calliope.stores.protocol import StoredSnapshot, head_of
from calliope.stores.record import StoredRecord, StoredType, decode_plain, encode_plain
from calliope.stores.rows.restoring import KeptRequest
from calliope.stores.store import Store

__all__ = ["KeptRequest"]

UNFINISHED_ID = "calliope:restoring"
"""The id of a snapshot that a journal on a server has while a backup is restored into it."""

RESTORED_ID = "calliope:restored"
"""The id of the snapshot that describes a journal's last restore."""

PLACE_ID = "calliope:place"
"""The id of the snapshot that says in which tables of a server a view first read the journal. A dump takes it along."""

_RESTORED = StoredType("calliope.restored", 1)
_PLACE = StoredType("calliope.place", 1)


class Restore(NamedTuple):
    """A restore of a journal. Afterwards the journal gives the positions after its backup to other events.

    Attributes:
        name: differs for each restore; empty if the journal was never restored.
        earlier: the name of the last restore before the backup.
        position: the last position of the backup.
    """

    name: str = ""
    earlier: str = ""
    position: int = 0

    def has_kept(self, position: int, name: str) -> bool:
        """Return whether a position is known to mean the same as it did after the restore with this name."""
        return name == self.name or (name == self.earlier and position <= self.position)


async def last_restore(store: Store) -> Restore:
    """Return the last restore of a journal."""
    found = await store.load_snapshot(RESTORED_ID, through=0)
    if found is None:
        return Restore()
    return Restore("damaged") if found.payload is None else Restore(*decode_plain(found.payload))


async def note_restore(backup: Store, restored: Store, timestamp: int) -> None:
    """Record in a journal that it was restored from a backup."""
    restore = [token_hex(4), (await last_restore(backup)).name, await head_of(backup)]
    await restored.save_snapshot(StoredSnapshot(RESTORED_ID, 0, _RESTORED, timestamp, encode_plain(restore)))


async def note_place(store: Store, timestamp: int) -> None:
    """Record where a journal is, so that `notice_restore` can tell when a dump of it is opened elsewhere."""
    place = store.place
    if place and await store.load_snapshot(PLACE_ID, through=0) is None:
        await store.save_snapshot(StoredSnapshot(PLACE_ID, 0, _PLACE, timestamp, encode_plain(place)))


async def notice_restore(store: Store, timestamp: int) -> None:
    """Record a restore that the database's own tools have made. Call this before the first write."""
    if store.is_new_copy:
        await note_restore(store, store, timestamp)
    place = store.place
    noted = await store.load_snapshot(PLACE_ID, through=0) if place else None
    if noted is not None and noted.payload != encode_plain(place):
        # Processes that start together choose the same name. If it is still missing after the head was read, none of
        # them has written before that.
        name, head = blake2s(place.encode(), digest_size=4).hexdigest(), await head_of(store)
        if (earlier := (await last_restore(store)).name) != name:
            restore = encode_plain([name, earlier, head])
            await store.save_snapshot(StoredSnapshot(RESTORED_ID, 0, _RESTORED, timestamp, restore))


def fits_step(step: int, before: StoredRecord | None, record: StoredRecord) -> bool:
    """Return whether a record can follow another one in a store with this `position_step`."""
    if record.position % step == 0:
        return True
    return before is not None and (before.position + 1, before.stream_id) == (record.position, record.stream_id)


def check_may_take_id(journal_id: str, head: int) -> None:
    """Raise the `ValueError` of `Store.take_id`."""
    if len(journal_id) != 16 or journal_id.strip("0123456789abcdef"):
        raise ValueError(f"a journal id must be 16 hexadecimal digits, not {journal_id!r}; nothing was changed")
    if head:
        raise ValueError(f"only an empty journal can take another id, but this one has events up to position {head}")
