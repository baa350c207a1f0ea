"""`NatsRemover`: purges the oldest messages of a stream, a few at a time.

JetStream has no transaction across its streams. So a step does its work in an order that can end anywhere:

1. Note what will be gone (`removed/`), so that no reader takes the gap for damage.
2. Delete the notes on event ids, and the summaries of emptied blocks.
3. Purge the messages. Until then they tell the next call what is left to do.
4. For a deleted stream, delete its snapshots and its note. If the process ends before that, the next call does it, or
   the writer that starts the stream anew.

A purge names its last message, so an event that is appended meanwhile stays, and with it the stream and its snapshots.
The journal's last message is never purged: it shows where the journal ends.
"""

import asyncio
from collections.abc import Sequence

from calliope.errors import JournalFormatError, StreamKindError
from calliope.stores.nats.claims import Claims
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.message import Message
from calliope.stores.nats.removed.starts import Noted
from calliope.stores.nats.searching.summaries import NatsSummaries
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StreamKind

STEP_MESSAGES_MAX = 512
"""The maximum number of messages that one step removes."""

STEPS_TOGETHER_MAX = 8
"""The maximum number of steps that run at the same time. Each holds its messages in memory."""


class NatsRemover:
    """Removes events. Each public method does one step, and returns None if another step must follow."""

    def __init__(self, events: NatsEvents, subjects: NatsSubjects, claims: Claims, summaries: NatsSummaries) -> None:
        self._events = events
        self._subjects = subjects
        self._claims = claims
        self._summaries = summaries
        self._turns = asyncio.Semaphore(STEPS_TOGETHER_MAX)

    async def remove(self, stream_id: str, through: int, kind: StreamKind = "plain") -> int | None:
        """Remove the next events of a stream; see `Store.remove_events`."""
        async with self._turns:
            noted, last = await self._looked_up(stream_id, kind)
            if last is None:
                return 0
            through = min(through, last.body.first - 1)
            oldest = await self._oldest(last, kind, through - noted.start.through + 1)
            superfluous = [message for message in oldest if message.body.last <= through]
            if not superfluous:
                return min(noted.start.through, oldest[0].body.first - 1) if oldest else None
            is_done = await self._purge(noted, superfluous) and len(superfluous) < len(oldest)
            return superfluous[-1].body.last if is_done else None

    async def delete(self, stream_id: str, last_position: int) -> bool | None:
        """Delete the next part of a stream; see `Store.delete_stream`."""
        async with self._turns:
            noted, last = await self._looked_up(stream_id, "plain")
            if last is None:
                return await self._events.starts.finish_deletion(noted)
            if last.last_position > last_position or last.sequence >= (await self._events.info()).state.last_seq:
                return False
            if oldest := await self._oldest(last, "plain", STEP_MESSAGES_MAX):
                await self._purge(noted, oldest, deleting=last.sequence)
            return None

    async def _looked_up(self, stream_id: str, kind: StreamKind) -> tuple[Noted, Message | None]:
        """Return a stream's note and its last message. The note is read first, so that it guards the whole step."""
        if (await self._events.info()).config.deny_purge:
            raise JournalFormatError(
                f"{self._events.connection.address.shown}: the JetStream stream {self._events.stream!r} has deny_purge,"
                " as in all journals that release 0.1.0 created; nothing was removed. JetStream cannot change this"
                " setting: restore a backup of the stream without it, or use `calliope copy` to fill a new journal"
            )
        noted = await self._events.starts.of(stream_id, kind)
        last = await self._events.last(self._subjects.of_stream(stream_id, kind))
        other: StreamKind = "replicated" if kind == "plain" else "plain"
        must_be_alone = last is None or kind == "replicated"  # of two streams with one id, only the plain one is cut
        if must_be_alone and await self._events.last(self._subjects.of_stream(stream_id, other)) is not None:
            raise StreamKindError(stream_id, kind, other)
        return noted, None if last is None else last.checked()

    async def _oldest(self, last: Message, kind: StreamKind, count: int) -> list[Message]:
        """Return about `count` first messages of a stream, but none after `last`."""
        subject = self._subjects.of_stream(last.body.stream_id, kind)
        found, _ = await self._events.read(subject, 1, min(max(count, 16), STEP_MESSAGES_MAX), last.sequence)
        return [raw.checked() for raw in found if raw.sequence <= last.sequence]

    async def _purge(self, noted: Noted, messages: Sequence[Message], deleting: int = 0) -> bool:
        """Remove the first messages of a stream; return False if another removal was faster."""
        events, last, kind = self._events, messages[-1], noted.start.kind
        await events.allow_removals(kind)
        await self._summaries.delete_outdated()  # a purged message can no longer show that a summary is outdated
        if not await events.starts.advance(noted, last.body.last, last.last_position, deleting):
            return False
        for block in await events.removed.add([message.sequence for message in messages]):
            await self._summaries.delete(block)
        for message in messages:
            await self._claims.forget(message, kind)
        subject = self._subjects.of_stream(noted.start.stream_id, kind)
        await events.purge(subject, before=last.sequence + 1, doing="to remove events")
        return True
