"""`Claims`: ensures that each event id is written only once, for as long as its event exists.

JetStream recognises a repeated message id for only two minutes by default. So before an event with an id, a *note* is
written. Its subject is derived from the stream and the id. The note names a message of the stream: the event's message
will directly follow that one. The event is written only if that is still the last message of the stream. So there are
four cases:

* There is no note: the id was never written to the stream. A new note is accepted only while there is none, so only one
  of two concurrent writers succeeds.
* There is a note, and the message after the named one contains the id: this is the event, and its records are the
  reply.
* There is a note, and another message is there: another writer was faster, or the caller gave up. The event can no
  longer be written there. So the note is updated to name the current end of the stream, if it is still the old note.
* There is a note, and no message follows yet: the event may be on its way. It is safe to write it at the same place,
  because only one message can follow.

The notes are in their own JetStream stream, which keeps the last message of each subject.
"""

import secrets

import msgspec

from calliope.errors import CorruptJournalError, CorruptRecordError
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.message import Message, MessageRows, sequence_of
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica.notes import NatsNotes
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StoredRecord, StreamKind, decode_attributes, position_of_minted_id
from calliope.stores.retry import Pauses


class StaleEndError(Exception):
    """The end of the stream is not where the caller expects it, so the caller must look it up again."""


class _Note(msgspec.Struct, frozen=True, array_like=True):
    """Where an event may be: in the message of its stream after the message `follows` (0: in the first one)."""

    stream_id: str
    event_id: str
    follows: int
    writing: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Note).decode


class Claims:
    """The notes on event ids.

    Args:
        publisher: publishes notes.
        events: the events.
        notes: the notes.
        subjects: the subjects of both.
        rows: converts messages to records.
        journal_id: the id of the journal.
    """

    def __init__(
        self,
        publisher: Publisher,
        events: NatsEvents,
        notes: NatsLog,
        subjects: NatsSubjects,
        rows: MessageRows,
        journal_id: str,
    ) -> None:
        self._publisher = publisher
        self._events = events
        self._notes = notes
        self._subjects = subjects
        self._replica_notes = NatsNotes(publisher, notes, subjects)
        self._rows = rows
        self.journal_id = journal_id

    async def claim(self, stream_id: str, event_id: str, follows: int) -> list[StoredRecord] | None:
        """Note that an event will follow a message. If the event was written before, return its records instead.

        Args:
            stream_id: the stream.
            event_id: the event's id.
            follows: the sequence number of the stream's last message; 0 if there is none.

        Raises:
            StaleEndError: the stream has a later message.
        """
        minted = await self._minted(stream_id, event_id)
        if minted is not None:
            return minted
        subject = self._subjects.of_event_id(stream_id, event_id)
        note = _encode(_Note(stream_id, event_id, follows, secrets.token_bytes(8)))
        expected, pauses = 0, Pauses(self._publisher.connection.address.timeout_seconds)
        while await self._publisher.publish([(subject, note)], expected, pauses) is None:
            if pauses.over:
                raise NoAnswerError(f"other writers kept changing the note on event {event_id!r}", was_sent=False)
            found = await self._note(subject, stream_id, event_id)
            if found is None:
                await pauses.pause()  # another note is being stored
                continue
            expected, noted = found
            records, refuted = await self._records(noted)
            if records is not None:
                return records
            if noted.follows == follows:
                if refuted:
                    raise StaleEndError
                return None
            if not refuted and await self._exists(stream_id, noted.follows):
                raise StaleEndError
        return None

    async def find(self, stream_id: str, event_id: str) -> list[StoredRecord] | None:
        """Return the records of the request with an event id, or None if the stream does not contain the id."""
        minted = await self._minted(stream_id, event_id)
        if minted is not None:
            return minted
        found = await self._note(self._subjects.of_event_id(stream_id, event_id), stream_id, event_id)
        if found is None:
            return None
        _, note = found
        records, _ = await self._records(note)
        return records

    async def forget(self, message: Message, kind: StreamKind = "plain") -> None:
        """Delete the notes on the event ids in a message that is about to be removed."""
        stream_id = message.body.stream_id
        for event_id in [decode_attributes(row.attributes).event_id for row in message.body.rows if row.attributes]:
            if event_id is not None and kind == "replicated":
                await self._replica_notes.forget_event_id(stream_id, event_id, message.body.last)
            elif event_id is not None:
                subject = self._subjects.of_event_id(stream_id, event_id)
                note_sequence, note = await self._note(subject, stream_id, event_id) or (0, None)
                if note is not None and note.follows < message.sequence:  # otherwise a newer event has the id
                    await self._notes.purge(subject, before=note_sequence + 1, doing="to forget an event id")

    async def _note(self, subject: str, stream_id: str, event_id: str) -> tuple[int, _Note] | None:
        raw = await self._notes.last(subject)
        if raw is None:
            return None
        try:
            note = _decode(raw.data)
        except msgspec.DecodeError as error:
            raise CorruptJournalError(f"note {raw.sequence} on {event_id!r} cannot be read: {error}") from None
        if (note.stream_id, note.event_id) != (stream_id, event_id):
            raise CorruptJournalError(f"note {raw.sequence} on {event_id!r} is about {note.event_id!r}")
        return raw.sequence, note

    async def _records(self, note: _Note) -> tuple[list[StoredRecord] | None, bool]:
        """Return the records that a note names, and whether another message is in their place."""
        subject = self._subjects.streams.of(note.stream_id)
        raw = await self._events.next(subject, note.follows + 1)
        if raw is None:
            return None, False
        message = raw.checked()
        records, goes_on = self._rows.requested(message, note.event_id)
        if not records:
            await self._check_that_it_follows(message, note)
            return None, True
        while goes_on:
            raw = await self._events.next(subject, message.sequence + 1)
            if raw is None:
                break
            message = raw.checked()
            more, goes_on = self._rows.requested(message, None)
            records += more
        return records, False

    async def _check_that_it_follows(self, message: Message, note: _Note) -> None:
        """Raise an error if a damaged message may contain the event, because it would be written a second time."""
        before = await self._events.at(note.follows) if note.follows else None
        if before is not None:
            previous = before.checked().body
            if previous.stream_id == note.stream_id and message.body.first > previous.last + 1:
                raise CorruptRecordError(
                    None,
                    f"number {previous.last + 1} is missing before {message.body.first} (stream {note.stream_id!r})",
                )
        elif not note.follows and message.body.first > (await self._events.starts.of(note.stream_id)).start.through + 1:
            raise CorruptRecordError(
                None, f"number 1 is missing before {message.body.first} (stream {note.stream_id!r})"
            )

    async def _exists(self, stream_id: str, sequence: int) -> bool:
        """Return whether a message is in a stream. A restored journal may lack messages that notes name."""
        raw = await self._events.next(self._subjects.streams.of(stream_id), sequence)
        return sequence == 0 or (raw is not None and raw.sequence == sequence)

    async def _minted(self, stream_id: str, event_id: str) -> list[StoredRecord] | None:
        position = position_of_minted_id(event_id, self.journal_id)
        if position is None:
            return None
        raw = await self._events.next(self._subjects.events, sequence_of(position))
        if raw is None:
            return None
        if raw.sequence != sequence_of(position):
            if await self._events.removed.include(sequence_of(position)):
                return None
            raise CorruptRecordError(position, "exists on the NATS server, which cannot read it")
        for record in self._rows.records(raw.checked()):
            if record.position == position:
                found = record.stream_id, record.kind, record.attributes.event_id
                return [record] if found == (stream_id, "plain", None) else None
        return None
