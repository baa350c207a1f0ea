"""`StateWriter`: replaces and deletes the notes that hold the states of CRDT keys.

A process can stall while it completes a commit, and continue after others have written later ones. A note stops such a
late writer by its commit number (`notes.py`). A deleted key has no note, so one note for all keys holds the number of
the last commit that deleted a state.

* To delete a state: raise that number, replace the note by an absent one, purge the parts, purge the absent note. At
  the end, note that the commit is complete, so that a process that only opens the journal writes nothing.
* To create a state: store an absent note as a placeholder, read that number, replace the placeholder. If a later commit
  has deleted states, this commit is already complete, so the key has been deleted since: purge the placeholder instead.

The placeholder is needed because the server checks one expectation for each message, and "the subject is empty" is true
both before a key is created and after it is deleted. A purge names its last message, so it never removes a newer state.
Readers treat an absent note as no state.
"""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial
from random import uniform

import msgspec

from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica.notes import (
    NOTES_REMEMBERED_MAX,
    OVERTAKEN_SECONDS,
    DeletionNote,
    StateNote,
    decoded_note,
    encoded_note,
    together,
)
from calliope.stores.nats.replica.parts import PART_BYTES, store_parts
from calliope.stores.nats.subject_lists import SubjectLists
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.replica_store import StoredState
from calliope.stores.retry import Pauses
from calliope.stores.rows.state_rows import state_checksum

_FIELDS_BYTES = 32
"""More than the note of a state needs beside its body and the name of its type."""

_NO_DELETION = DeletionNote(0, is_complete=True)

_decode_state = msgspec.msgpack.Decoder(StateNote).decode
_decode_deletion = msgspec.msgpack.Decoder(DeletionNote).decode


@dataclass(frozen=True, slots=True)
class _Stored:
    """The note of a key, without its body.

    Attributes:
        sequence: the sequence number of its message; 0 if the subject is empty.
        commit: the commit that wrote it; 0 for a placeholder.
        parts: the number of parts of the state.
        is_absent: whether the key has no state.
    """

    sequence: int
    commit: int
    parts: int = 0
    is_absent: bool = True


class StateWriter:
    """Writes the states of commits. Used in the store's thread, by one task at a time.

    Args:
        publisher: publishes the messages.
        notes: the stream that contains them.
        subjects: the subjects of the journal.
    """

    def __init__(self, publisher: Publisher, notes: NatsLog, subjects: NatsSubjects) -> None:
        self._publisher = publisher
        self._notes = notes
        self._subjects = subjects
        self._lists = SubjectLists(notes)
        self._written: dict[str, _Stored] = {}

    def forget(self) -> None:
        """Forget the notes that this process wrote, because other processes have written."""
        self._written.clear()

    async def write(self, commit: int, states: Sequence[StoredState]) -> None:
        """Replace or delete the states of earlier commits.

        Raises:
            NoAnswerError: no server answered, or other writers kept changing a note.
        """
        begun = DeletionNote(commit, is_complete=False)
        if not any(state.is_absent for state in states):
            await self._write(commit, states)
        elif await self._last_deletion(at_least=begun) == begun:
            await self._write(commit, states)
            await self._last_deletion(at_least=DeletionNote(commit, is_complete=True))

    async def _write(self, commit: int, states: Sequence[StoredState]) -> None:
        pauses, was_refused = self._pauses(), False
        while refused := await self._attempt(commit, states):
            if len(refused) < len(states):
                pauses.extend()
            elif pauses.over:
                raise NoAnswerError("another message is under way", was_sent=True)
            elif was_refused:
                await pauses.pause()  # another note is being stored
            states, was_refused = refused, True

    async def _attempt(self, commit: int, states: Sequence[StoredState]) -> list[StoredState]:
        """Write states; return those whose note another writer changed meanwhile."""
        found = await together([self._before(commit, state) for state in states])
        ready = [(state, before) for state, before in zip(states, found, strict=True) if before is not None]
        creates = any(before.is_absent and not state.is_absent for state, before in ready)
        if creates and (await self._last_deletion(confirm=await self._notes.may_have_copies())).commit > commit:
            ready = [(StoredState.absent(state.key) if before.is_absent else state, before) for state, before in ready]
        stored = await together([self._replaced(commit, state, before) for state, before in ready])
        done = {state.key: after for (state, _), after in zip(ready, stored, strict=True) if after is not None}
        await self._clean_up(commit, [state for state in states if state.key in done], done)
        return [state for state in states if state.key not in done]

    async def _before(self, commit: int, state: StoredState) -> _Stored | None:
        """Return the note that a state must replace; None if another writer is changing it."""
        if state.key in self._written:
            return self._written.pop(state.key)
        subject = self._subjects.states.of(state.key)
        raw = await self._notes.last_if_found(subject)
        if raw is None and not state.is_absent:
            placeholder = await self._published(0, StoredState.absent(state.key), 0)
            if placeholder is not None:
                return placeholder
        raw = raw or await self._notes.last(subject)
        if raw is not None:
            note = decoded_note(subject, raw.data, _decode_state)
            return _Stored(raw.sequence, note.commit, note.parts, note.is_absent)
        if not state.is_absent:
            return None
        # With several copies the answer may be outdated, so only a write shows that there is nothing to delete.
        return _Stored(0, 0 if await self._notes.may_have_copies() else commit)

    async def _replaced(self, commit: int, state: StoredState, before: _Stored) -> _Stored | None:
        """Replace a note if it is of an earlier commit; return the key's note, or None if `before` is outdated."""
        if before.commit >= commit:
            return before
        after = await self._published(commit, state, before.sequence)
        if after is None or after.is_absent:
            return after
        if len(self._written) >= NOTES_REMEMBERED_MAX:
            self._written.clear()
        self._written[state.key] = after
        if before.parts:
            await self._purge_parts(self._subjects.of_state_part(state.key, before.commit, None))
        return after

    async def _published(self, commit: int, state: StoredState, expected: int) -> _Stored | None:
        """Store the parts of a state, then its note; return None if the expected message is not the subject's last."""
        parts, room = 0, self._publisher.connection.sizes.part_bytes_max - len(state.type_name.encode()) - _FIELDS_BYTES
        if len(state.body) > min(PART_BYTES, room):
            subject_of = partial(self._subjects.of_state_part, state.key, commit)
            parts = len(await store_parts(self._publisher, self._notes, subject_of, state.body))
        note = StateNote(commit, state.type_name, state_checksum(state), parts, b"" if parts else state.body)
        sequence = await self._publisher.publish([(self._subjects.states.of(state.key), encoded_note(note))], expected)
        return None if sequence is None else _Stored(sequence, commit, note.parts, note.is_absent)

    async def _clean_up(self, commit: int, states: Sequence[StoredState], notes: dict[str, _Stored]) -> None:
        """Purge the parts of states that are deleted or outdated, and the absent notes of a commit."""
        outdated = [state.key for state in states if notes[state.key].is_absent or notes[state.key].commit > commit]
        await self._purge_parts_through(commit, outdated)
        await together(
            self._notes.purge(self._subjects.states.of(key), before=note.sequence + 1, doing="to delete a state")
            for key, note in notes.items()
            if note.is_absent and note.sequence and note.commit == commit
        )

    async def _purge_parts_through(self, commit: int, keys: Collection[str]) -> None:
        """Purge the parts of keys up to a commit. The server lists them, because their notes may be gone."""
        if keys:
            parts = await self._lists.matching(self._subjects.state_parts)
            await together(map(self._purge_parts, self._subjects.state_parts_among(parts, keys, through=commit)))

    async def _purge_parts(self, subject: str) -> None:
        await self._notes.purge(subject, doing="to remove a state's parts")

    async def _last_deletion(self, *, at_least: DeletionNote = _NO_DELETION, confirm: bool = False) -> DeletionNote:
        """Return the note on the last commit that deletes a state.

        Args:
            at_least: store this note if it is greater.
            confirm: store the note again after itself, which proves that it is current.
        """
        subject, pauses = self._subjects.deletion, self._pauses()
        while True:
            raw = await self._notes.last(subject)
            last = _NO_DELETION if raw is None else decoded_note(subject, raw.data, _decode_deletion)
            if last >= at_least and not confirm:
                return last
            note = max(last, at_least)
            if await self._publisher.publish([(subject, encoded_note(note))], raw.sequence if raw else 0, pauses):
                return note
            if pauses.over:
                raise NoAnswerError("other writers kept changing this note", was_sent=True)
            await asyncio.sleep(uniform(0.0, OVERTAKEN_SECONDS))

    def _pauses(self) -> Pauses:
        return Pauses(self._publisher.connection.address.timeout_seconds)
