"""`Summariser`: reads complete blocks of messages in the background, and stores their summaries.

It shares the store's thread with the writer. So it pauses after each block, and much longer while the journal grows.
"""

import asyncio
import time
from contextlib import suppress

from calliope.errors import CalliopeError, CorruptRecordError
from calliope.stores.nats.arrivals import Arrivals
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.client.thread_calls import NatsThread
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.mark import Place
from calliope.stores.nats.message import position_of
from calliope.stores.nats.removed.gaps import block_of, first_of
from calliope.stores.nats.searching.summaries import NatsSummaries, SummaryNote
from calliope.stores.record import decode_attributes
from calliope.stores.rows.block_summary import NAMES_MAX, BlockSummary, digests, id_ranges

LOOK_SECONDS = 1.0
"""How often to check whether a block is complete, or whether the journal has stopped growing."""

BUSY_SHARE = 0.02
"""The share of the time that summarising may take while events are written."""


class Summariser:
    """Stores missing summaries. Used in the store's thread."""

    def __init__(self, thread: NatsThread, events: NatsEvents, arrivals: Arrivals, summaries: NatsSummaries) -> None:
        self._thread = thread
        self._events = events
        self._arrivals = arrivals
        self._summaries = summaries
        self._is_started = False
        self._next_block = 0

    def start(self) -> None:
        """Start to work in the background. A second call does nothing."""
        if not self._is_started:
            self._is_started = True
            self._thread.spawn(self._work())

    async def write_next(self) -> bool:
        """Summarise the next block if it is complete; return whether it was."""
        events = self._events
        follows, self._next_block = await self._summaries.delete_outdated()
        first = await events.next(events.everything, first_of(self._next_block))
        if first is None:
            return False
        block = self._next_block = block_of(first.sequence)
        witness = await events.next(events.everything, first_of(block + 1) - 1)
        if witness is None:
            return False
        summary = b""
        with suppress(CorruptRecordError):  # searches then read the block and report the damage
            summary = (await events.despite_removals(lambda: self._summary(block))).encoded()
        await self._summaries.add(SummaryNote(block, Place(witness.sequence, witness.time), summary), follows)
        return True

    async def _work(self) -> None:
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            with suppress(CalliopeError, NoAnswerError):  # searches work without summaries
                while block_of(self._arrivals.sequence + 1) > self._next_block:
                    began, sequence = time.monotonic(), self._arrivals.sequence
                    if not await self.write_next():
                        break
                    await self._pause(time.monotonic() - began, sequence)

    async def _pause(self, worked_seconds: float, sequence: int) -> None:
        until = time.monotonic() + worked_seconds / BUSY_SHARE
        await asyncio.sleep(worked_seconds)
        while sequence != self._arrivals.sequence and time.monotonic() < until:
            sequence = self._arrivals.sequence
            await asyncio.sleep(min(LOOK_SECONDS, until - time.monotonic()))

    async def _summary(self, block: int) -> BlockSummary:
        first, end = first_of(block), first_of(block + 1)
        stream_ids, types, tags, times = set[str](), set[str](), set[str](), list[int]()
        async for raw in self._events.between(self._events.everything, first, end - 1):
            body = raw.checked().body
            stream_ids.add(body.stream_id)
            types.update([name for name, _ in body.types])
            timestamps = [row.timestamp for row in body.rows]
            times += min(timestamps), max(timestamps)
            for attributes in {row.attributes for row in body.rows}:
                if attributes and len(tags) <= NAMES_MAX:
                    tags.update(decode_attributes(attributes).tags)
        after, last = position_of(first) - 1, position_of(end) - 1
        earliest, latest = min(times, default=0), max(times, default=0)
        return BlockSummary(after, last, earliest, latest, id_ranges(stream_ids), digests(types), digests(tags))
