"""`NatsEvents`: the JetStream stream with a journal's events."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable

from calliope.errors import CorruptJournalError, CorruptRecordError
from calliope.stores.nats.log import ANSWER_MESSAGES_MAX, NatsLog, Raw
from calliope.stores.nats.message import position_of
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.removed.gaps import RemovedMessages
from calliope.stores.nats.removed.starts import RemovedStarts
from calliope.stores.nats.stream_info import StreamInfo
from calliope.stores.nats.streams import (
    FORMAT_WITH_REMOVALS,
    FORMAT_WITH_REPLICATED_REMOVALS,
    has_removals,
    raise_format,
)
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StreamKind
from calliope.stores.retry import Pauses

READS_MAX = 6
"""How often a read is tried while removals may make it look like damage."""


class NatsEvents(NatsLog):
    """Reads events. A message that cannot be read, and was not removed, is reported as a damaged record.

    Attributes:
        removed: the notes on removed messages.
        starts: the notes on streams that lost their first events.
        has_removals: whether the journal had the format with removals in the server's latest report.
    """

    def __init__(self, notes: NatsLog, subjects: NatsSubjects) -> None:
        super().__init__(notes.connection, notes.connection.address.name, subjects.events)
        publisher = Publisher(self.connection)
        self.removed = RemovedMessages(publisher, notes, subjects)
        self.starts = RemovedStarts(publisher, self, notes, subjects)
        self.has_removals = False
        self._changing_format = asyncio.Lock()

    async def info(self, subject: str | None = None) -> StreamInfo:
        """Return what the leader reports, and remember the format."""
        info = await super().info(subject)
        self.has_removals = has_removals(info.config)
        return info

    async def info_reaching(self, sequence: int) -> StreamInfo:
        """Return what a leader with a majority reports, and remember the format."""
        info = await super().info_reaching(sequence)
        self.has_removals = has_removals(info.config)
        return info

    async def has_removals_now(self) -> bool:
        """Return whether the journal has the format with removals, even if another process has just changed it."""
        return self.has_removals or has_removals((await self.info()).config)

    async def allow_removals(self, kind: StreamKind = "plain") -> None:
        """Change the journal to the format with removals from one kind of streams, unless it has it."""
        async with self._changing_format:
            if kind == "replicated":
                await raise_format(self.connection, self.stream, FORMAT_WITH_REPLICATED_REMOVALS)
            elif not await self.has_removals_now():
                await raise_format(self.connection, self.stream, FORMAT_WITH_REMOVALS)
            self.has_removals = True

    async def despite_removals[T](self, read: Callable[[], Awaitable[T]]) -> T:
        """Repeat a read that finds damage, because a message that is purged between two requests looks the same."""
        pauses = Pauses(self.connection.address.timeout_seconds)
        for _ in range(READS_MAX - 1):
            try:
                return await read()
            except CorruptJournalError:
                if pauses.over or not await self.has_removals_now():
                    raise
            await pauses.pause()
        return await read()

    async def between(self, subject: str, first: int, last: int) -> AsyncGenerator[Raw]:
        """Yield the messages that match a filter, from one sequence number to another."""
        # A request cannot name an end. So with a filter, which may match few messages, the first requests are small.
        left, count = 1, ANSWER_MESSAGES_MAX if subject == self.everything else 8
        while left and first <= last:
            found, left = await self.read(subject, first, min(count, last - first + 1))
            count = min(4 * count, ANSWER_MESSAGES_MAX)
            for raw in found:
                first = raw.sequence + 1
                if raw.sequence <= last:
                    yield raw

    async def end(self) -> tuple[int, int]:
        """Return the sequence number of the last message and the position of its last event; 0 and 0 if there are none.

        If the last message is damaged, the position is the highest one that the message can contain. Readers that get
        so far report the damage.
        """
        try:
            raw = await self.last(self.everything)
            if raw is None:
                return 0, 0
            return raw.sequence, raw.checked().last_position
        except CorruptJournalError:
            sequence = (await self.info()).state.last_seq
            return sequence, position_of(sequence + 1) - 1

    async def _first_missing(self, found: list[Raw], subject: str, sequence: int) -> int | None:
        if subject == self.everything:
            for raw in found:
                if raw.sequence > sequence and (kept := await self.removed.first_kept(sequence, raw.sequence - 1)):
                    return kept
                sequence = raw.sequence + 1
            return None
        there = set[int]()
        for raw in found:
            if raw.follows >= sequence and raw.follows not in there and not await self.removed.include(raw.follows):
                return raw.follows
            there.add(raw.sequence)
        return None

    def _damage(self, sequence: int | None) -> CorruptJournalError:
        if sequence is None:
            return CorruptRecordError(None, "a record exists on the NATS server, which cannot read it")
        return CorruptRecordError(position_of(sequence), "exists on the NATS server, which cannot read it")
