"""Reads the entries at some places of blocks, page by page. It skips the stretches of the log between them."""

from collections import deque
from collections.abc import AsyncIterator, Mapping

from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.deleting.blocks import BLOCK_ENTRIES, key_of, places_through, start_of

PAGE_BYTES = 128 * 1024
"""How much of the log is read and decoded without a pause."""

_ENTRY_BYTES = 1_024  # a guess, so that a few places do not cost a whole page


async def entries_at(store: ReplicaStore, places: Mapping[str, int]) -> AsyncIterator[list[tuple[str, LogEntry]]]:
    """Yield the entries that the log has at the places of some keys, in its order, each with its key."""
    left: dict[str, deque[tuple[int, int]]] = {}  # for each log, the first number and the places of its blocks
    held, count = store.vector.to_dict(), 0
    for key in sorted(places, key=start_of):
        log_id, start = start_of(key)
        if bits := places[key] & places_through(key, held.get(log_id, 0)) & ~places_through(key, 0):
            left.setdefault(log_id, deque()).append((start, bits))
            count += bits.bit_count()
    after = 0
    while left:
        before_next = {log_id: _first(*blocks[0]) - 1 for log_id, blocks in left.items()}
        have, bytes_max = VersionVector(held | before_next), min(PAGE_BYTES, _ENTRY_BYTES * count)
        page = await store.read_log(have=have, after=after, bytes_max=bytes_max)
        found = []
        for entry in page.entries:
            key, place = key_of(entry.log_id, entry.number)
            if entry.log_id in left and places.get(key, 0) >> place & 1:
                found.append((key, entry))
        for log_id, number in {entry.log_id: entry.number for entry in page.entries if entry.log_id in left}.items():
            if not _pass(left[log_id], number):
                del left[log_id]
        yield found
        if page.complete:
            return
        after = page.through


def _first(start: int, bits: int) -> int:
    return start + (bits & -bits).bit_length() - 1


def _pass(blocks: deque[tuple[int, int]], number: int) -> bool:
    """Drop the places up to an entry; return whether any are left."""
    while blocks and blocks[0][0] <= number:
        start, bits = blocks.popleft()
        if bits := bits & (-1 << min(number - start + 1, BLOCK_ENTRIES)):
            blocks.appendleft((start, bits))
            break
    return bool(blocks)
