"""`NatsMark`: a note of how much was acknowledged, so that a loss on the server is detected.

When a nats-server starts after a crash and finds a damaged message, it silently removes that message and all later
ones, and then reuses their numbers. A power failure or an outdated backup removes the end of a journal in the same way.
So a process that writes also notes, shortly afterwards and when it closes the journal, the last message and the time
when the server stored it. On each new connection, every process compares this note with the server before it accepts
anything as the end of the journal.

The note contains only what the server has just reported, and is published once, on the same connection: if it were
repeated after a restart, it could name lost messages. Messages that were acknowledged in the last `MARK_SECONDS` before
a crash are not covered.

An operator accepts a loss by purging the note, and can then read what is left. But snapshots, such as offsets, are in
another stream, and those of lost events would pass for those of new ones. So the note has a second copy, the *witness*.
While that shows a loss, a journal with snapshots can only be read, for example by a renumbered copy.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from datetime import datetime
from functools import partial
from itertools import pairwise

import msgspec

from calliope.errors import CalliopeError, CorruptJournalError
from calliope.stores.nats.client.connection import NatsConnection
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.client.thread_calls import NatsThread
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.stream_info import StreamState
from calliope.stores.nats.subjects import NatsSubjects

_logger = logging.getLogger(__name__)

MARK_SECONDS = 0.2
"""How soon after an acknowledgement the note is written."""

CLOSING_SECONDS = 2.0
"""How long the last note may take when the journal is closed."""

UNNOTED_SECONDS = 5.0
"""If each half of the events after the note took longer, the stream of notes has probably gone back."""

_LOST_NOTES = (
    "%s seems to have lost what its stream %r got after %s, but not the events. Requests since then are stored again if"
    " they are repeated, and followers repeat their work. If you have restored that stream alone, restore all three"
)

_LOST_COMMITS = (
    "%s has lost the end of its stream %r, but not the events. Replicated events since %s may never reach other"
    " replicas, or be stored twice. Save them with `calliope export`. Then replace this replica, or restore a backup of"
    " all three streams"
)

_LOST_STATES = (
    "%s seems to have lost the end of its stream %r, but not that of the replica's log. Its keys may then lack"
    " acknowledged changes for ever. Compare them with another replica's. If they differ, replace this replica, or"
    " restore a backup of all three streams"
)


class Place(msgspec.Struct, frozen=True, array_like=True):
    """The last message of a stream.

    Attributes:
        sequence: its sequence number; 0 if there is none.
        time: when the server stored it, as text.
    """

    sequence: int = 0
    time: str = ""


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(dict[str, Place]).decode


def end_of(state: StreamState) -> Place:
    """Return the place of the last message."""
    return Place(state.last_seq, state.last_ts) if state.last_seq else Place()


async def holds(log: NatsLog, state: StreamState, place: Place) -> bool:
    """Return whether a stream still has the same message at a place."""
    if state.last_seq <= place.sequence:
        return end_of(state) == place
    if place.sequence == 0:
        return True
    raw = await log.at(place.sequence)
    return raw is None or raw.time == place.time  # readers report a message that cannot be read


class NatsMark:
    """Writes the note and compares it with the server. Used in the store's thread.

    Args:
        thread: runs the tasks that write the note.
        connection: the connection to the servers.
        logs: the covered streams: the journal's events and the replica's log. Their `confirm` is set.
        notes: the stream that contains the note.
        subjects: the subjects of the journal.
        losses_in: tells whether a range of events shows lost notes, and lost commits. With True it reads them all.

    Attributes:
        noted_commits: the last message of the replica's log according to the note, at the last comparison; None if
            there was no note. A loss of events and notes together does not show in the commits after it.
        comparisons: how often the note was compared without finding a loss.
    """

    def __init__(
        self,
        thread: NatsThread,
        connection: NatsConnection,
        logs: tuple[NatsLog, NatsLog],
        notes: NatsLog,
        subjects: NatsSubjects,
        losses_in: Callable[[int, int, bool], Awaitable[tuple[bool, bool]]],
    ) -> None:
        self._losses_in = losses_in
        self._thread = thread
        self._connection = connection
        self._logs = logs
        self._events, self._replica_log = logs
        self._notes = notes
        self._subjects = subjects
        self._checking = asyncio.Lock()
        self._setbacks = 0
        self._checked = (0, 0)
        self.noted_commits: int | None = None
        self.comparisons = 0
        self._last_notes = 0, Place()  # a connection, and the end of the notes when it last wrote the note
        self._has_accepted_loss = self._has_warned = False
        self._losses: dict[str, CorruptJournalError] = {}
        self._due: asyncio.TimerHandle | None = None
        self._acknowledgements = self._sent = self._stored = 0  # how many there were, and how many the notes cover
        for log in logs:
            log.confirm = partial(self._confirm, log.stream)

    @property
    def is_clear(self) -> bool:
        """Whether `check_writable` is known to pass."""
        return not (self._needs_check or self._has_accepted_loss)

    @property
    def _needs_check(self) -> bool:
        return self._checked != (self._connection.number, self._setbacks) or bool(self._losses)  # may be accepted now

    def note_setback(self) -> None:
        """Compare the note again, because a restore of a stream ends no connection."""
        self._setbacks += 1

    async def check_snapshots(self) -> None:
        """Raise `CorruptJournalError` if snapshots may include lost events."""
        await self._events.confirm()
        if self._has_accepted_loss and await self._has_outdated_notes():
            raise CorruptJournalError(self._outdated_snapshots())

    async def check_writable(self) -> None:
        """Do what `check_snapshots` does. Then forget an accepted loss, because later snapshots are valid."""
        if not self.is_clear:
            await self.check_snapshots()
            if self._has_accepted_loss:
                await self._notes.purge(self._subjects.witness, doing="to accept a loss")
                self._has_accepted_loss = False

    def acknowledged(self) -> None:
        """Schedule a note, because messages were acknowledged."""
        self._acknowledgements += 1
        if self._due is None:
            self._due = self._thread.loop.call_later(MARK_SECONDS, self._write_soon)

    async def finish(self) -> None:
        """Write the note now, unless it covers all acknowledgements or no server answers quickly."""
        if self._due is not None:
            self._due.cancel()
            self._due = None
        if self._stored < self._acknowledgements:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSING_SECONDS):
                    await self.write()

    async def _confirm(self, stream: str) -> None:
        """Check that a stream contains everything up to the note.

        Raises:
            CorruptJournalError: messages are missing.
        """
        if self._needs_check:
            noted: dict[str, Place] | None = None
            async with self._checking:
                if self._needs_check:
                    checked = self._connection.number, self._setbacks
                    self._losses, self._has_accepted_loss, noted = await self._found()
                    if self._has_accepted_loss and await self._has_outdated_notes():
                        _logger.warning("%s", self._outdated_snapshots())  # for programs that only read
                    self._checked = checked
                    self.comparisons += not self._losses
            if noted is not None:  # not earlier, because reads of events wait for the comparison
                await self._warn_of_late_losses(noted)
        if stream in self._losses:
            raise copy(self._losses[stream])

    async def _found(self) -> tuple[dict[str, CorruptJournalError], bool, dict[str, Place] | None]:
        """Return the loss of each stream with a loss, whether only the witness shows one, and the note if none does."""
        noted = await self._noted(self._subjects.mark)
        losses = {log.stream: loss for log in self._logs if (loss := await self._loss(log, noted)) is not None}
        self.noted_commits = place.sequence if (place := noted.get(self._replica_log.stream)) else None
        is_witnessed = any(await self._witnessed())
        if not (losses or is_witnessed):
            return losses, False, noted
        if not is_witnessed:  # its writer kept no witness, or ended between the two notes
            await self._connection.publish_unrepeated(self._subjects.witness, _encode(noted))
        return losses, is_witnessed and not losses, None

    async def _warn_of_late_losses(self, noted: dict[str, Place]) -> None:
        events = self._events
        place, state = noted.get(events.stream, Place()), (info := await events.info()).state
        is_never_noted = not noted and info.config.deny_purge  # only a format without marks has that setting
        if state.last_seq <= place.sequence or is_never_noted:
            return
        # A kill or an outage keeps some events from being noted, but not at three different times.
        samples = [await events.at(each) for each in (place.sequence + 1, (place.sequence + 1 + state.last_seq) // 2)]
        times = [datetime.fromisoformat(each) for each in [*[raw.time for raw in samples if raw], state.last_ts]]
        spans = [(later - earlier).total_seconds() for earlier, later in pairwise(times)]
        is_old = spans[1:] and min(spans) > UNNOTED_SECONDS and bool(noted)  # an operator may have purged the note
        is_old = is_old and noted == await self._noted(self._subjects.witness)
        lacks_notes = lacks_commits = False
        with suppress(CorruptJournalError):  # readers of a damaged event report it
            lacks_notes, lacks_commits = await self._losses_in(place.sequence + 1, state.last_seq, not is_old)
        if is_old or lacks_notes:
            _logger.warning(_LOST_NOTES, self._connection.address.shown, self._notes.stream, times[0])
        if lacks_commits:
            _logger.error(_LOST_COMMITS, self._connection.address.shown, self._replica_log.stream, times[0])

    async def _witnessed(self) -> list[bool]:
        """Return for each stream whether the witness shows a loss."""
        noted = await self._noted(self._subjects.witness)
        return [await self._loss(log, noted) is not None for log in self._logs]

    async def _has_outdated_notes(self) -> bool:
        """Return whether there are notes that may be ahead of a stream. Those of lost commits are never replaced."""
        subjects, (lacks_events, lacks_commits) = self._subjects, await self._witnessed()
        kinds = [subjects.snapshots, subjects.versions] if lacks_events else []
        kinds += [subjects.versions, subjects.states, subjects.facts] if lacks_commits else []
        return any([await self._notes.last(each.all) is not None for each in kinds])

    def _outdated_snapshots(self) -> str:
        return (
            f"{self._connection.address.shown} has lost writes that its offsets, snapshots, versions, keys and reports"
            " may still include. So it can only be read, and states from snapshots may be wrong. Make a new journal"
            " with `calliope copy --renumber`, and use that, or restore a backup of all three streams"
        )

    async def _noted(self, subject: str) -> dict[str, Place]:
        with suppress(CorruptJournalError, msgspec.DecodeError):  # the next note replaces a damaged one
            raw = await self._notes.last(subject)
            return {} if raw is None else _decode(raw.data)
        return {}

    async def _loss(self, log: NatsLog, noted: dict[str, Place]) -> CorruptJournalError | None:
        place = noted.get(log.stream, Place())
        state = (await log.info_reaching(place.sequence)).state
        if await holds(log, state, place):
            return None
        now = f"number {state.last_seq}, stored at {state.last_ts}" if state.last_seq else "gone"
        return CorruptJournalError(
            f"{self._connection.address.shown} lacks acknowledged messages. The last message of the stream"
            f" {log.stream!r} was number {place.sequence}, stored at {place.time}; now it is {now}. When a NATS server"
            " starts and finds a damaged message, it removes all later ones, and a power failure loses messages that"
            " were not synced. Nothing is written until you save what is left and restore a backup, or accept the loss"
            f" with `nats stream purge {self._notes.stream} --subject={self._subjects.mark} --force`. Then make a"
            " new journal with `calliope copy --renumber`, and use that"
        )

    async def warn_of_gap(self, after: int, before: int) -> None:
        """Log an error if the log lacks messages that are newer than the note. Their deleter wrote a newer note."""
        if (deleted := before - 1) <= after:
            return
        noted = await self._noted(self._subjects.mark)
        # Only a writer of the witness does that.
        is_older = noted.get(self._replica_log.stream, Place()).sequence < deleted
        if is_older and not self._has_warned and noted == await self._noted(self._subjects.witness):
            self._has_warned = True
            _logger.error(_LOST_STATES, self._connection.address.shown, self._notes.stream)

    async def _warn_of_fewer_notes(self, number: int) -> None:
        """A restore ends no connection, and the next note would hide it from all later ones."""
        before, last = self._last_notes
        state = (await self._notes.info_reaching(last.sequence)).state
        self._last_notes = number, end_of(state)
        if before == number and not await holds(self._notes, state, last):
            _logger.warning(_LOST_NOTES, self._connection.address.shown, self._notes.stream, "its backup")

    def _write_soon(self) -> None:
        self._due = None
        self._thread.spawn(self.write())

    async def write(self) -> None:
        """Write the note now, if a server answers. Call this before messages of the log are deleted."""
        number, covered = self._connection.number, self._acknowledgements
        with suppress(CalliopeError, NoAnswerError):  # with an older note only less is detected
            await self.check_writable()
            places = dict[str, Place]()
            for log in self._logs:
                await log.confirm()
                places[log.stream] = end_of((await log.info()).state)
            await self._warn_of_fewer_notes(number)
            for subject in (self._subjects.mark, self._subjects.witness):
                if number != self._connection.number or covered < self._sent:  # a newer note may have overtaken it
                    break
                self._sent = covered
                if not await self._connection.publish_unrepeated(subject, _encode(places)):
                    break
            else:
                self._stored = max(self._stored, covered)
        if number != self._connection.number and self._stored < covered:
            self.acknowledged()  # a new note, with what the server reports now
