"""`RemovedMessages`: which messages were removed on purpose. Any other missing message is damage.

The notes form a tree. A note of level 0 has one bit for each message of a block, as a little-endian number. When all
its bits are set, one bit in a note of level 1 replaces it, and so on. So there are notes only near messages that still
exist, however many were removed.

Bits are set before their messages are purged, and are never cleared. So a cached bit is reliable, and a reader asks the
server only about a gap that its cache does not explain.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable

from calliope.errors import JournalBusyError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.retry import Pauses

BLOCK_MESSAGES = 1_024
"""The number of messages in a block, and of bits in a note. This is part of the stored format."""

LEVELS = 4

CACHED_NOTES_MAX = 4_096


def block_of(sequence: int) -> int:
    """Return the number of a message's block, counted from 0."""
    return (sequence - 1) // BLOCK_MESSAGES


def first_of(block: int) -> int:
    """Return the sequence number of a block's first message."""
    return block * BLOCK_MESSAGES + 1


class RemovedMessages:
    """Reads and writes the notes. Used in the store's thread."""

    def __init__(self, publisher: Publisher, notes: NatsLog, subjects: NatsSubjects) -> None:
        self._publisher = publisher
        self._notes = notes
        self._subjects = subjects
        self._cache: dict[tuple[int, int], int] = {}
        self._writing = asyncio.Lock()

    async def first_kept(self, first: int, last: int) -> int | None:
        """Return the first message of a range that was not removed, or None if all were."""
        while first <= last:
            following = await self._after_run(first, cached=True) or await self._after_run(first, cached=False)
            if following is None:
                return first
            first = following
        return None

    def forget(self) -> None:
        """Drop the cache, because the server may have lost removals."""
        self._cache.clear()

    async def include(self, sequence: int) -> bool:
        """Return whether a message was removed."""
        return await self.first_kept(sequence, sequence) is None

    async def add(self, sequences: Iterable[int]) -> list[int]:
        """Note that messages are removed; return those of their blocks that have no other messages."""
        blocks = defaultdict[int, int](int)
        for sequence in sequences:
            blocks[block_of(sequence)] |= 1 << (sequence - 1) % BLOCK_MESSAGES
        async with self._writing:  # neighbouring streams share their notes
            return [block for block, bits in blocks.items() if await self._set(0, block, bits)]

    async def _after_run(self, sequence: int, *, cached: bool, lowest: int = 0) -> int | None:
        """Return the message after a run of removed ones that includes this message, or None if there is none."""
        for level in range(lowest, LEVELS):  # upwards, because a note is deleted after the bit above it is set
            size: int = BLOCK_MESSAGES**level
            number, bit = divmod((sequence - 1) // size, BLOCK_MESSAGES)
            bits = (self._cache.get((level, number), 0) if cached else (await self._read(level, number))[1]) >> bit
            if bits & 1:
                length = (bits ^ (bits + 1)).bit_length() - 1
                return (number * BLOCK_MESSAGES + bit + length) * size + 1
        return None

    async def _set(self, level: int, number: int, added: int) -> bool:
        """Set bits of a note; return whether all its bits are set now."""
        subject = self._subjects.of_removed(level, number)
        pauses = Pauses(self._notes.connection.address.timeout_seconds)
        while not pauses.over:
            expected, bits = await self._read(level, number)
            first = number * BLOCK_MESSAGES ** (level + 1) + 1
            if not expected and await self._after_run(first, cached=False, lowest=level + 1):
                return True  # an interrupted removal has already replaced this note
            bits |= added
            if bits.bit_count() == BLOCK_MESSAGES and level + 1 < LEVELS:
                await self._set(level + 1, number // BLOCK_MESSAGES, 1 << number % BLOCK_MESSAGES)
                await self._notes.purge(subject, doing="to delete a note on removed events")
                return True
            if await self._publisher.publish([(subject, bits.to_bytes(BLOCK_MESSAGES // 8, "little"))], expected):
                return False
            await pauses.pause()
        raise JournalBusyError("other processes kept removing events first; call again to continue")

    async def _read(self, level: int, number: int) -> tuple[int, int]:
        """Return the sequence number and the bits of a note; 0 and 0 if there is none."""
        raw = await self._notes.last(self._subjects.of_removed(level, number))
        if raw is None:
            return 0, 0
        if len(self._cache) >= CACHED_NOTES_MAX:
            self._cache.clear()
        bits = self._cache[level, number] = int.from_bytes(raw.data, "little")
        return raw.sequence, bits
