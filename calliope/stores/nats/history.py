"""`NatsHistory`: detects, in a running process, that the server has lost its last messages.

After a power failure, a nats-server lacks the messages that it had not synced, and reuses their sequence numbers. Once
other processes have written, comparing numbers detects nothing. So every second this class notes the last message and
the time when the server stored it, and after that the content of each message. After a new connection or an election of
a new leader, these notes tell whether the old messages still exist, and which was the last to survive.
A restore of the stream ends no connection, so each note is also checked before the next one replaces it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime

import msgspec

from calliope.errors import CorruptRecordError
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.log import Raw
from calliope.stores.nats.mark import Place, end_of, holds
from calliope.stores.nats.message import MessageRows
from calliope.stores.record import StoredRecord, StreamKind

MESSAGES_MAX = 65_536
"""The maximum number of messages after the last note whose content is remembered."""


class Content(msgspec.Struct, frozen=True, gc=False):
    """The facts about a message's first event that together identify the message."""

    stream_id: str
    sequence_number: int
    timestamp: int
    kind: StreamKind


def content_of(records: list[StoredRecord]) -> Content:
    """Return what distinguishes a message from another one with the same number."""
    first = records[0]
    return Content(first.stream_id, first.sequence_number, first.timestamp, first.kind)


def moment(time: str) -> tuple[datetime, int]:
    """Convert a NATS timestamp to a comparable value: the time in seconds, and the nanoseconds."""
    whole, _, fraction = time.removesuffix("Z").partition(".")
    return datetime.fromisoformat(whole), int(fraction.ljust(9, "0"))


async def last_that(holds_at: Callable[[int], Awaitable[bool]], low: int, high: int) -> int:
    """Return the highest number from `low` to `high` that fulfils a condition which all numbers up to it fulfil."""
    while low < high:
        middle = (low + high + 1) // 2
        if await holds_at(middle):
            low = middle
        else:
            high = middle - 1
    return low


def _replaces(raw: Raw | None, place: Place) -> bool:
    return raw is not None and moment(raw.time) != moment(place.time)


class NatsHistory:
    """Remembers the last messages. Used in the store's thread.

    Args:
        events: the journal's events.
        rows: converts messages to records.
    """

    def __init__(self, events: NatsEvents, rows: MessageRows) -> None:
        self._events = events
        self._rows = rows
        self._noted = Place()
        self._since: dict[int, Content] = {}
        self._source = (0, "")

    @property
    def connection_number(self) -> int:
        """The connection on which the last comparison began. It says nothing about a later one."""
        return self._source[0]

    def add(self, sequence: int, records: list[StoredRecord]) -> None:
        """Remember the content of a message."""
        if len(self._since) < MESSAGES_MAX:
            self._since[sequence] = content_of(records)

    def note(self, last: Raw) -> None:
        """Remember the last message on the server."""
        if last.sequence > self._noted.sequence:
            self._noted = Place(last.sequence, last.time)

    async def last_and_is_changed(self) -> tuple[Raw | None, bool]:
        """Return the last message, and whether the noted one seems lost. `compare` can tell for sure."""
        noted, events = self._noted, self._events
        last, raw = await asyncio.gather(events.last(events.everything), events.at(max(noted.sequence, 1)))
        if not noted.sequence:
            return last, False
        return last, last is None or last.sequence < noted.sequence or _replaces(raw, noted)

    async def compare(self, known: int) -> tuple[int, int | None]:
        """Compare with the server. Return its last message and, if messages were lost, the last one that survived.

        Args:
            known: the last message that readers know.
        """
        highest = max(known, self._noted.sequence)
        number, info = 0, await self._events.info_reaching(highest)
        while number != self._events.connection.number:  # otherwise the answer may be from before a restart
            number, info = self._events.connection.number, await self._events.info_reaching(highest)
        state, source, stayed = info.state, (number, info.cluster.leader), None
        last = min(known, state.last_seq)
        if not await holds(self._events, state, self._noted):
            stayed = await last_that(self._is_older, 0, last)
            if stayed >= self._noted.sequence and _replaces(await self._events.at(self._noted.sequence), self._noted):
                stayed = 0  # the server's clock went back too, and readers must rather repeat events than miss them
        elif source != self._source or state.last_seq < known:
            stayed = await self._last_unchanged(last)
        self._source, self._noted = source, end_of(state)
        self._since = {sequence: content for sequence, content in self._since.items() if sequence > state.last_seq}
        return state.last_seq, stayed if stayed is not None and stayed < known else None

    async def _last_unchanged(self, last: int) -> int:
        """Return the last message since the note that still has its content."""
        known = sorted(sequence for sequence in self._since if self._noted.sequence < sequence <= last)
        place = len(known)
        if known and not await self._is_unchanged(known[-1]):
            place = await last_that(lambda place: self._is_unchanged(known[place - 1]), 0, len(known) - 1)
        # A replicated event may have arrived again, so only an unchanged plain one vouches for the earlier messages.
        for index in reversed(range(place)):
            if not await self._is_unchanged(known[index]):
                place = index
            elif self._since[known[index]].kind == "plain":
                break
        if place == len(known):
            return last
        return known[place - 1] if place else self._noted.sequence

    async def _is_unchanged(self, sequence: int) -> bool:
        raw = await self._events.at(sequence)
        if raw is None:
            return True  # the message is damaged; its readers will report that
        try:
            return content_of(self._rows.records(raw.checked())) == self._since[sequence]
        except CorruptRecordError:
            return True

    async def _is_older(self, sequence: int) -> bool:
        """Return whether a message was stored before the note was made."""
        raw = await self._events.at(sequence)
        return raw is None or moment(raw.time) <= moment(self._noted.time)
