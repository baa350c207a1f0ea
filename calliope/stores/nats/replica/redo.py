"""`Redo`: completes the effects of a commit of a replica's log: it writes events to their streams, and notes.

A commit is durable as soon as its one message is stored, and all its effects are written afterwards. So a process that
ends in between leaves some of them undone. No process relies on a commit before its effects are complete: before it
writes the next commit, or shows the entries to readers, it completes the last one, whichever process wrote that. This
may happen twice without harm:

* The commit numbers the events. If a stream's last event already has their number, the stream contains them; and the
  server stores a message only after the message that its writer had read. Processes with different limits for messages
  divide the events differently, so a stream may also contain only the first events of a message.
* A note contains the number of its commit, and replaces only notes of earlier commits. A deleted state has no note;
  `state_writer.py` says why it does not come back.

Invariant: the effects of all commits except the last one are complete.

A server can break that by losing messages of only some of the journal's three streams. The first rule would then drop
new events or leave a gap, so a writer compares the numbers before it stores a commit. And if a new connection
finds effects missing, it completes all commits after the mark, which the server has lost together with them.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from calliope.errors import CorruptJournalError
from calliope.stores.nats.arrivals import Arrivals
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.message import Composition
from calliope.stores.nats.replica.commit import Commit
from calliope.stores.nats.replica.commits import NatsCommits, StoredCommit
from calliope.stores.nats.replica.guarded_publisher import GuardedPublisher
from calliope.stores.nats.replica.notes import NatsNotes, Versions, together
from calliope.stores.nats.replica.state_writer import StateWriter
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import StoredRecord
from calliope.stores.replica.entry_checks import checked_changes
from calliope.stores.replica.stream_versions import StreamVersions, decode_observed, new_events
from calliope.stores.retry import Pauses
from calliope.stores.versioned import Versioned

BATCH_MESSAGES_MAX = 256
"""The maximum number of messages that are stored as a whole, so that their order is that of the log."""

BATCH_BYTES_MAX = 8 * 1024 * 1024

ENDS_REMEMBERED_MAX = 65_536
"""The maximum number of streams whose end is remembered."""


class MisnumberedError(CorruptJournalError):
    """A commit does not continue a replicated stream where that ends."""


@dataclass(frozen=True, slots=True)
class _End:
    """The sequence numbers of a replicated stream's last message and last event; 0 if there are none."""

    sequence: int
    version: int


@dataclass(frozen=True, slots=True)
class _Addition:
    """A message to add to a stream.

    Attributes:
        stream_id: the stream.
        composition: builds the message and its records.
        message: the message.
        first: the sequence number of its first event.
    """

    stream_id: str
    composition: Composition
    message: bytes
    first: int

    @property
    def last(self) -> int:
        """The sequence number of its last event."""
        return self.composition.version

    def after(self, number: int) -> _Addition:
        """Return a message with only the events after a sequence number."""
        composition = Composition(self.stream_id, number, b"", sys.maxsize)  # fewer events need no more room
        for request in self.composition.requests[number + 1 - self.first :]:
            composition.add(request)
        return _addition(self.stream_id, composition, number + 1)


class Redo:
    """Completes commits. Used in the store's thread, by one task at a time.

    Args:
        publisher: publishes events.
        events: the events.
        subjects: the subjects of the journal.
        arrivals: publishes stored records to readers.
        notes: the notes.
        commits: the log.
    """

    def __init__(
        self,
        publisher: GuardedPublisher,
        events: NatsLog,
        subjects: NatsSubjects,
        arrivals: Arrivals,
        notes: NatsNotes,
        commits: NatsCommits,
    ) -> None:
        self._publisher = publisher
        self._events = events
        self._subjects = subjects
        self._arrivals = arrivals
        self._notes = notes
        self._commits = commits
        self._states = StateWriter(publisher, notes.stream, subjects)
        self._ends: dict[str, _End] = {}

    async def carry_out(self, commit: Commit, versions: dict[str, StreamVersions]) -> list[StoredRecord]:
        """Complete the effects of a commit; return the records that this call stored.

        Args:
            commit: the last commit.
            versions: the versions of streams after the commit, as far as they are known.
        """
        if len(self._ends) >= ENDS_REMEMBERED_MAX:
            self._ends.clear()
        changes = _changes_of(commit)
        bytes_max = self._publisher.connection.sizes.part_bytes_max
        additions = list(_additions(changes, dict(commit.first_numbers), bytes_max))
        records = await self._add(additions)
        await self._note(commit, changes, versions, is_repeated=not records)
        return records

    async def complete(self, head: StoredCommit, *, also_unnoted: bool) -> None:
        """Complete the last commit, and perhaps all after the mark: the server may have lost only their effects."""
        mark = self._arrivals.mark
        after = mark.noted_commits if also_unnoted else None
        if after is not None and after + 1 < head.first and await self._may_lack_effects(after, head):
            async for stored in self._commits.between(after, head):
                await mark.warn_of_gap(after, stored.first)
                await self.carry_out(stored.commit, {})
                after = stored.last
            await mark.warn_of_gap(after, head.first)
        await self.carry_out(head.commit, {})

    def is_divided(self, commit: Commit) -> bool:
        """Return whether a commit's events need several messages in one stream, so that only some may be stored."""
        bytes_max = self._publisher.connection.sizes.part_bytes_max
        by_stream = sorted(_changes_of(commit), key=lambda change: change.stream_id)
        additions = list(_additions(by_stream, dict(commit.first_numbers), bytes_max))
        return len(additions) > len(commit.first_numbers)

    async def _may_lack_effects(self, after: int, head: StoredCommit) -> bool:
        """The mark is often a little behind. A server loses only the end of a stream, so the last effects prove all."""
        with_notes, with_events = head.commit, None  # the head may be incomplete anyway, so any other commit tells more
        try:
            async for stored in self._commits.between(after, head):
                if (commit := stored.commit).first_numbers or commit.facts or commit.states:
                    with_notes, with_events = commit, commit if commit.first_numbers else with_events
        except CorruptJournalError:  # the readers of the log report it
            return False
        if with_events is not None:
            lasts = _last_numbers(_changes_of(with_events), dict(with_events.first_numbers))
            ends = await together([self._looked_up(stream_id) for stream_id in lasts])
            if any(end.version < lasts[stream_id] for stream_id, end in ends):
                return True
        named = _named(_changes_of(with_notes), dict(with_notes.first_numbers))
        return not await self._notes.has_all(with_notes, [each[:2] for each in named])

    async def check_numbers(self, first_numbers: Mapping[str, int]) -> None:
        """Raise `MisnumberedError` unless each stream ends just before its number. Then it is read again next time."""
        await self._look_up(first_numbers)
        for stream_id, first in first_numbers.items():
            if first != self._ends[stream_id].version + 1:
                raise self._misnumbered(stream_id, first)

    def patience(self) -> Pauses:
        """Return how long to wait for the right end of a stream. Only a server of a cluster can be behind."""
        return Pauses(self._publisher.connection.address.timeout_seconds if self._events.is_replicated else 0.0)

    def forget(self) -> None:
        """Forget the ends of all streams and notes, because other processes have written."""
        self._ends.clear()
        self._notes.forget()
        self._states.forget()

    async def _add(self, additions: list[_Addition]) -> list[StoredRecord]:
        """Store messages in the order of the log. A follower that moves relies on one order for each writer."""
        return [record for batch in _batches(additions) for record in await self._stored(batch)]

    async def _stored(self, additions: Sequence[_Addition]) -> list[StoredRecord]:
        """Store the messages that are not stored yet, all or nothing; return the records that this call stored."""
        pauses, was_refused = Pauses(self._publisher.connection.address.timeout_seconds), False
        patience = self.patience()
        while True:
            try:
                left = await self._lacking(additions)
            except MisnumberedError:
                await self._publisher.check()
                if patience.over:
                    raise
                await patience.pause()
                continue
            if not left:
                return []
            seen: set[str] = set()
            messages: list[tuple[str, bytes, int | None]] = []
            for addition in left:
                stream_id = addition.stream_id
                expected = None if stream_id in seen else self._ends[stream_id].sequence
                seen.add(stream_id)
                messages.append((self._subjects.of_stream(stream_id, "replicated"), addition.message, expected))
            last = await self._publisher.publish_together(messages, pauses)
            if last is not None:
                return self._taken(left, last - len(left) + 1)
            for stream_id in seen:
                del self._ends[stream_id]
            if pauses.over:
                raise NoAnswerError("another message is under way", was_sent=True)
            if was_refused:
                await pauses.pause()  # another message is being stored
            was_refused = True

    async def _lacking(self, additions: Sequence[_Addition]) -> list[_Addition]:
        """Return the messages that are not stored yet; raise `MisnumberedError` if events before them are missing."""
        await self._look_up(addition.stream_id for addition in additions)
        numbers = {addition.stream_id: self._ends[addition.stream_id].version for addition in additions}
        left: list[_Addition] = []
        for addition in additions:
            number = numbers[addition.stream_id]
            if addition.last <= number:
                continue
            if addition.first > number + 1:
                raise self._misnumbered(addition.stream_id, addition.first)
            numbers[addition.stream_id] = addition.last
            left.append(addition if addition.first > number else addition.after(number))
        return left

    def _misnumbered(self, stream_id: str, first: int) -> MisnumberedError:
        last, shown = self._ends.pop(stream_id).version, self._publisher.connection.address.shown
        return MisnumberedError(
            f"the replicated stream {stream_id!r} ends with event {last}, but the replica's log and notes continue it"
            f" with event {first}. {shown} has lost messages of only some of its three streams, so this stream cannot"
            " be written. Save what is left with `calliope export`, and then restore a backup of all three"
        )

    async def _look_up(self, stream_ids: Iterable[str]) -> None:
        if unknown := set(stream_ids) - self._ends.keys():
            self._ends.update(await together([self._looked_up(stream_id) for stream_id in sorted(unknown)]))

    async def _looked_up(self, stream_id: str) -> tuple[str, _End]:
        raw = await self._events.last(self._subjects.of_stream(stream_id, "replicated"))
        return stream_id, _End(0, 0) if raw is None else _End(raw.sequence, raw.checked().body.last)

    def _taken(self, additions: Sequence[_Addition], first_sequence: int) -> list[StoredRecord]:
        made: list[StoredRecord] = []
        for sequence, addition in enumerate(additions, first_sequence):
            ((_, records),) = addition.composition.stored(sequence)
            self._ends[addition.stream_id] = _End(sequence, addition.last)
            self._arrivals.stored(sequence, records)
            made += records
        return made

    async def _note(
        self, commit: Commit, changes: Sequence[Versioned], versions: dict[str, StreamVersions], *, is_repeated: bool
    ) -> None:
        notes, number = self._notes, commit.number
        works = [
            self._note_versions(commit, stream_id, last, versions.get(stream_id))
            for stream_id, last in _last_numbers(changes, dict(commit.first_numbers)).items()
        ]
        named = _named(changes, dict(commit.first_numbers))
        works += [notes.put_event_id(number, *each, is_repeated=is_repeated) for each in named]
        if commit.states:
            works.append(self._states.write(number, commit.states))
        works += [notes.put_fact(number, name, fact) for name, fact in commit.facts.items()]
        await together(works)

    async def _note_versions(self, commit: Commit, stream_id: str, last: int, known: StreamVersions | None) -> None:
        changes: Versions = {
            writer: (counter, token, decode_observed(observed))
            for changed, writer, counter, token, observed in commit.versions
            if changed == stream_id
        }
        await self._notes.put_versions(commit.number, stream_id, last, changes, known)


def _changes_of(commit: Commit) -> list[Versioned]:
    return [change for entry in commit.entries if entry.kind == "events" for change in checked_changes(entry)]


def _additions(changes: Sequence[Versioned], numbers: dict[str, int], bytes_max: int) -> Iterator[_Addition]:
    """Yield messages with the events of changes, each for consecutive changes of one stream.

    Args:
        changes: the events.
        numbers: the sequence number of the next event of each stream. It is updated.
        bytes_max: the size that only a message with a single event may exceed.
    """
    for stream_id, together_ in groupby(changes, key=lambda change: change.stream_id):
        first = numbers[stream_id]
        composition = Composition(stream_id, first - 1, b"", bytes_max)
        for change in together_:
            for event in new_events(change):
                request = AppendRequest(stream_id, "replicated", [event], change.timestamp)
                if not composition.add(request):
                    yield _addition(stream_id, composition, first)
                    first = composition.version + 1
                    composition = Composition(stream_id, composition.version, b"", bytes_max)
                    composition.add(request)
        yield _addition(stream_id, composition, first)
        numbers[stream_id] = composition.version + 1


def _addition(stream_id: str, composition: Composition, first: int) -> _Addition:
    (message,) = composition.messages()
    return _Addition(stream_id, composition, message, first)


def _batches(additions: Sequence[_Addition]) -> Iterator[list[_Addition]]:
    batch: list[_Addition] = []
    size = 0
    for addition in additions:
        if batch and (len(batch) >= BATCH_MESSAGES_MAX or size + len(addition.message) > BATCH_BYTES_MAX):
            yield batch
            batch, size = [], 0
        batch.append(addition)
        size += len(addition.message)
    if batch:
        yield batch


def _last_numbers(changes: Sequence[Versioned], numbers: dict[str, int]) -> dict[str, int]:
    """Return the sequence number of each stream's last event, given that of its first new one."""
    for change in changes:
        numbers[change.stream_id] += len(change.items)
    return {stream_id: number - 1 for stream_id, number in numbers.items()}


def _named(changes: Sequence[Versioned], numbers: dict[str, int]) -> Iterator[tuple[str, str, int, int]]:
    """Yield the events of each new event id: stream, event id, the first sequence number, and the number of events."""
    named: set[tuple[str, str]] = set()
    for change in changes:
        first, count = numbers[change.stream_id], len(change.items)
        numbers[change.stream_id] = first + count
        if change.event_id is not None and (change.stream_id, change.event_id) not in named:
            named.add((change.stream_id, change.event_id))
            yield change.stream_id, change.event_id, first, count
