"""`NatsSummaries`: a note with the `BlockSummary` of each block of messages.

A server that lost its last messages reuses their numbers, and a summary of lost messages would hide the new ones. So
each note names a *witness*: a message at the end of its block or after it, with the time when the server stored it.
Notes are added in the order of their blocks, and only after outdated ones were deleted. So all summaries are true if
the witness of the newest one is unchanged.
"""

from contextlib import suppress
from typing import NamedTuple

import msgspec

from calliope.errors import CorruptJournalError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.mark import Place, holds
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.removed.gaps import block_of, first_of
from calliope.stores.nats.subjects import GROUP_BLOCKS, NatsSubjects
from calliope.stores.record import Selection
from calliope.stores.rows.block_summary import whole_summaries


class SummaryNote(NamedTuple):
    """A note, as a msgpack array. `summary` is empty if the block has a damaged message, or if it is too large."""

    block: int
    witness: Place
    summary: bytes


_decode = msgspec.msgpack.Decoder(SummaryNote).decode


class NatsSummaries:
    """Reads and writes the notes. Used in the store's thread."""

    def __init__(self, publisher: Publisher, events: NatsLog, notes: NatsLog, subjects: NatsSubjects) -> None:
        self._publisher = publisher
        self._events = events
        self._notes = notes
        self._subjects = subjects

    async def first_possible(self, selection: Selection, sequence: int) -> int:
        """Return the first message, starting at one, that the summaries do not exclude."""
        end = await self._trusted_blocks()
        return max(sequence, first_of(await self._possible(selection, range(block_of(max(sequence, 1)), end))))

    async def last_possible(self, selection: Selection, sequence: int) -> int:
        """Return the last message, up to one, that the summaries do not exclude; 0 if there is none."""
        if block_of(sequence) >= await self._trusted_blocks():
            return sequence
        return min(sequence, first_of(await self._possible(selection, range(block_of(sequence), -1, -1)) + 1) - 1)

    async def add(self, note: SummaryNote, follows: int) -> None:
        """Store a note, unless another process has stored one after the note with the sequence number `follows`."""
        data = msgspec.msgpack.encode(note)
        if (
            len(data) > self._publisher.connection.sizes.part_bytes_max
        ):  # searches read this block; later ones get summaries
            data = msgspec.msgpack.encode(note._replace(summary=b""))
        await self._publisher.publish(
            [(self._subjects.of_summary(note.block), data)], follows, among=self._subjects.summaries
        )

    async def delete(self, block: int) -> None:
        """Delete the summary of a block."""
        await self._notes.purge(self._subjects.of_summary(block), doing="to delete a summary")

    async def delete_outdated(self) -> tuple[int, int]:
        """Delete the summaries of lost messages. Return the newest note's sequence number and the block after it."""
        while True:
            try:
                sequence, note = await self._newest()
            except CorruptJournalError, msgspec.DecodeError:  # without this witness, no summary can be trusted
                await self._notes.purge(self._subjects.summaries, doing="to delete summaries")
                return 0, 0
            if await self._is_true(note):
                return sequence, note.block + 1
            await self.delete(note.block)

    async def _trusted_blocks(self) -> int:
        with suppress(CorruptJournalError, msgspec.DecodeError):
            _, note = await self._newest()
            if await self._is_true(note):
                return note.block + 1
        return 0

    async def _newest(self) -> tuple[int, SummaryNote]:
        raw = await self._notes.last(self._subjects.summaries)
        return (0, SummaryNote(-1, Place(), b"")) if raw is None else (raw.sequence, _decode(raw.data))

    async def _is_true(self, note: SummaryNote) -> bool:
        return note.block < 0 or await holds(self._events, (await self._events.info()).state, note.witness)

    async def _possible(self, selection: Selection, blocks: range) -> int:
        """Return the first of these blocks that may contain a match, or else the end of the range."""
        group, stored = -1, dict[int, bytes]()
        for block in blocks:
            if block // GROUP_BLOCKS != group:
                group = block // GROUP_BLOCKS
                stored = await self._group(group)
            if all(summary.may_contain(selection) for summary in whole_summaries([stored.get(block, b"")])):
                return block
        return blocks.stop

    async def _group(self, group: int) -> dict[int, bytes]:
        with suppress(CorruptJournalError, msgspec.DecodeError):  # a search reads blocks that have no summary
            found, _ = await self._notes.read(self._subjects.of_summaries(group), 1, GROUP_BLOCKS)
            return {note.block: note.summary for note in [_decode(raw.data) for raw in found]}
        return {}
