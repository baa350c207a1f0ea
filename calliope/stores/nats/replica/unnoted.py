"""`UnnotedEvents`: the events after the mark show whether the server has lost the end of another stream.

The note of a plain event's id is written before the event, and a commit before the note of its versions.
"""

from collections import deque
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime
from functools import partial

from calliope.errors import CorruptRecordError
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.log import NatsLog, Raw
from calliope.stores.nats.message import Message, MessageRows
from calliope.stores.nats.replica.commit import part_of
from calliope.stores.nats.replica.notes import NatsNotes, together
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StoredRecord, is_minted

CHECKED_IDS = 8
"""How many of the newest event ids are checked. Concurrent writers store notes and events in different orders."""

CHECKED_BYTES = 512 * 1024
"""After how many bytes of events the search ends if a loss is reported anyway. The events may then span days."""

FRESH_SECONDS = 2.0
"""How long after its time a new event is usually stored."""


@dataclass(frozen=True)
class UnnotedEvents:
    """Reads the three streams of a journal. Used in the store's thread."""

    events: NatsEvents
    log: NatsLog
    notes: NatsNotes
    subjects: NatsSubjects
    rows: MessageRows

    async def losses(self, first: int, last: int, is_complete: bool) -> tuple[bool, bool]:  # noqa: FBT001
        """Return whether a range of messages shows lost notes, and whether it shows lost commits."""
        try:
            return await self.events.despite_removals(partial(self._losses, first, last, is_complete=is_complete))
        except CorruptRecordError:  # without its note, a removed event looks damaged
            return self.events.has_removals, False

    async def _losses(self, first: int, last: int, *, is_complete: bool) -> tuple[bool, bool]:
        ids, streams, size = deque[tuple[int, str]](maxlen=CHECKED_IDS), deque[str](maxlen=CHECKED_IDS), 0
        async with aclosing(self.events.between(self.subjects.events, first, last)) as messages:
            async for raw in messages:
                for record in self.rows.records(message := raw.checked()):
                    if record.kind == "replicated":
                        streams.append(record.stream_id)
                    elif (event_id := record.attributes.event_id) is not None and not _is_copy(record, raw, message):
                        ids.append((raw.sequence, self.subjects.of_event_id(record.stream_id, event_id)))
                if (size := size + len(raw.data)) > CHECKED_BYTES and not is_complete:
                    break
        return await self._lack_notes(list(ids)), await self._lack_commits(set(streams))

    async def _lack_notes(self, ids: list[tuple[int, str]]) -> bool:
        notes = await together([self.notes.stream.last(subject) for _, subject in ids])
        lacking = {sequence for (sequence, _), note in zip(ids, notes, strict=True) if note is None}
        return not all([await self.events.removed.include(each) for each in lacking])  # a removal takes notes along

    async def _lack_commits(self, stream_ids: set[str]) -> bool:
        if not (newest := max(await together(map(self.notes.last_commit_of, stream_ids)), default=0)):
            return False
        raw = await self.log.last(self.subjects.log)
        return raw is None or part_of(raw.sequence, raw.data).commit < newest


def _is_copy(record: StoredRecord, raw: Raw, message: Message) -> bool:
    """Archives, imports and copies keep the time and the derived id of an event, and write no note of that id."""
    if (is_noted := message.body.is_noted) is None:  # then only its age tells a copy
        is_noted = datetime.fromisoformat(raw.time).timestamp() - record.timestamp / 1e6 <= FRESH_SECONDS
    return not is_noted and is_minted(record.attributes.event_id or "")
