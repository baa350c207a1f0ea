"""`RemovedStarts`: a note for each stream whose first events were removed, or are in another journal.

A note is written before the events are purged, so it can name events that still exist. A reader therefore reports only
events that the note names and that the stream lacks. The note is deleted with its stream.
"""

from collections.abc import AsyncIterator
from typing import NamedTuple

import msgspec

from calliope.errors import CorruptJournalError, EventsRemovedError
from calliope.stores.nats.log import ANSWER_MESSAGES_MAX, NatsLog, Raw
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.snapshots import NatsSnapshots
from calliope.stores.nats.subjects import KINDS, NatsSubjects
from calliope.stores.record import Selection, StreamKind

PREFIXES_MAX = 256
"""The maximum number of prefixes for which the last removed position is remembered."""


class Start(NamedTuple):
    """A note, stored as a msgpack array.

    Attributes:
        stream_id: the stream.
        through: the sequence number of the last removed event.
        position: its position.
        deleting: while the stream is being deleted, the sequence number of its last message; otherwise 0.
        kind: the kind of the stream. "plain" is not stored, so that the note keeps format 2.
    """

    stream_id: str
    through: int = 0
    position: int = 0
    deleting: int = 0
    kind: StreamKind = "plain"

    def concerns(self, selection: Selection) -> bool:
        """Return whether the stream has the prefix and the kind of a selection."""
        return self.stream_id.startswith(selection.prefix) and selection.kind in (None, self.kind)


class Noted(NamedTuple):
    """A note and its sequence number, which is 0 if the stream has no note."""

    sequence: int
    start: Start


_decode = msgspec.msgpack.Decoder(Start).decode


class RemovedStarts:
    """Reads and writes the notes. Used in the store's thread."""

    def __init__(self, publisher: Publisher, events: NatsLog, notes: NatsLog, subjects: NatsSubjects) -> None:
        self._publisher = publisher
        self._events = events
        self._notes = notes
        self._subjects = subjects
        self._snapshots = NatsSnapshots(publisher, notes, subjects)
        self._highest: dict[tuple[str, StreamKind | None, int], tuple[int, int]] = {}

    async def of(self, stream_id: str, kind: StreamKind = "plain") -> Noted:
        """Return the note of a stream."""
        raw = await self._notes.last(self._subjects.of_start(stream_id, kind))
        return Noted(0, Start(stream_id, kind=kind)) if raw is None else _noted(raw)

    async def advance(self, noted: Noted, through: int, position: int, deleting: int = 0) -> bool:
        """Replace a note; return False if it has changed since it was read."""
        old = noted.start
        new = Start(old.stream_id, max(old.through, through), max(old.position, position), deleting, old.kind)
        fields = new[:-1] if new.kind == "plain" else new
        message = self._subjects.of_start(old.stream_id, old.kind), msgspec.msgpack.encode(fields)
        return await self._publisher.publish([message], noted.sequence) is not None

    async def finish_deletion(self, noted: Noted) -> bool:
        """Delete the snapshots and the note of a stream if it has no events; return whether it has none."""
        stream_id = noted.start.stream_id
        if await self._events.last(self._subjects.streams.of(stream_id)) is not None:
            return False
        await self._snapshots.delete(stream_id, 0)
        if noted.sequence:
            subject = self._subjects.starts.of(stream_id)
            await self._notes.purge(subject, before=noted.sequence + 1, doing="to delete a stream")
        return True

    async def check(self, selection: Selection, after: int) -> None:
        """Raise `EventsRemovedError` if a selected stream lost events after a position. Call it after reading."""
        if selection.stream_id is not None:
            kinds = KINDS if selection.kind is None else (selection.kind,)
            starts = [(await self.of(selection.stream_id, kind)).start for kind in kinds]
        elif await self._highest_position(selection) > after:
            starts = [start async for _, start in self._since(selection.prefix, 0) if start.position > after]
        else:
            return
        starts = [start for start in starts if start.position > after and start.concerns(selection)]
        for start in sorted(starts, key=lambda start: -start.position):
            if not await self._counts_as_deleted(start) and (through := await self.lacking(start)):
                raise EventsRemovedError(start.stream_id, through, start.position)
        if not starts and selection.stream_id is None:  # the highest position was that of a stream that is deleted now
            self._highest.pop((selection.prefix, selection.kind, self._notes.connection.number), None)

    async def lacking(self, start: Start) -> int:
        """Return how many of the events that a note names its stream lacks."""
        subject = self._subjects.of_stream(start.stream_id, start.kind)
        first = await self._events.next(subject, 1) if start.through else None
        return 0 if first is None else min(start.through, first.checked().body.first - 1)

    async def _counts_as_deleted(self, start: Start) -> bool:
        """Return whether a stream is being deleted and got no new event meanwhile."""
        subject = self._subjects.streams.of(start.stream_id)
        return start.deleting > 0 and await self._events.next(subject, start.deleting + 1) is None

    async def _highest_position(self, selection: Selection) -> int:
        """Return a position above which the selected streams lost nothing. Only new notes are read for this."""
        key = selection.prefix, selection.kind, self._notes.connection.number  # a restarted server may reuse numbers
        seen, highest = self._highest.get(key, (0, 0))
        async for noted in self._since(selection.prefix, seen):
            seen = noted.sequence
            if noted.start.concerns(selection):
                highest = max(highest, noted.start.position)
        if len(self._highest) >= PREFIXES_MAX:
            self._highest.clear()
        self._highest[key] = seen, highest
        return highest

    async def _since(self, prefix: str, sequence: int) -> AsyncIterator[Noted]:
        """Yield the notes after a sequence number, of the streams with a prefix and of some others."""
        subject, left = self._subjects.starts.beginning_with(prefix), 1
        while left:
            found, left = await self._notes.read(subject, sequence + 1, ANSWER_MESSAGES_MAX)
            for raw in found:
                sequence = raw.sequence
                yield _noted(raw)


def _noted(raw: Raw) -> Noted:
    try:
        return Noted(raw.sequence, _decode(raw.data))
    except msgspec.DecodeError as error:
        raise CorruptJournalError(f"note {raw.sequence} on removed events cannot be read: {error}") from None
