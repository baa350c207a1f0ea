"""`NatsCommits`: reads and writes the commits of a replica's log in JetStream; see `commit.py`.

Commits are found by log position, by entry number or by vector. All of these only grow from commit to commit, so a
binary search finds the commit. Deleted operations and archived events leave gaps; any other gap is damage.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass

import msgspec

from calliope.errors import CorruptJournalError
from calliope.stores.nats.client.errors import ServerError, refusal
from calliope.stores.nats.log import NatsLog, Raw
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica.commit import NO_COMMIT, Commit, joined, messages_of, part_of
from calliope.stores.nats.replica.notes import NatsNotes
from calliope.stores.nats.stream_info import asked_of_jetstream
from calliope.stores.nats.streams import log_of
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.replica.archiving import ARCHIVED_FACT, archived_log
from calliope.stores.retry import Pauses
from calliope.stores.versioned import LogEntry

READ_MESSAGES_MAX = 256
"""The maximum number of messages that are read at once."""

BEHIND_PAUSE_SECONDS = 0.1
"""The pause before a server that lacks a known commit is asked again."""


class _Purged(msgspec.Struct):
    error: ServerError | None = None


_decode_purged = msgspec.json.Decoder(_Purged).decode


@dataclass(frozen=True, slots=True)
class StoredCommit:
    """A commit with its place in the JetStream stream.

    Attributes:
        first: the sequence number of its first message.
        last: the sequence number of its last message; 0 if there is no commit.
        commit: the commit.
    """

    first: int
    last: int
    commit: Commit

    @property
    def start(self) -> int:
        """The log position before its first entry."""
        return self.commit.fields.position - len(self.commit.entries)


NOTHING_STORED = StoredCommit(0, 0, NO_COMMIT)


class NatsCommits:
    """Reads and writes commits. Used in the store's thread.

    Args:
        publisher: publishes the messages.
        log: the stream that contains them.
        subjects: the subjects of the journal.
        notes: the notes, which say how much of the log is archived.
    """

    def __init__(
        self, publisher: Publisher, log: NatsLog, subjects: NatsSubjects, notes: NatsNotes | None = None
    ) -> None:
        self._publisher = publisher
        self._log = log
        self._subjects = subjects
        self._notes = notes
        self._head = NOTHING_STORED
        self._head_message = b""  # its last one; after a loss, another commit can have the same sequence number
        self._archived_through = 0

    async def archived_through(self) -> int:
        """Return the log position up to which entries of events are in an archive."""
        fact = None if self._notes is None else await self._notes.fact(ARCHIVED_FACT)
        self._archived_through = 0 if fact is None else archived_log({ARCHIVED_FACT: fact}).through
        return self._archived_through

    async def head(self) -> StoredCommit:
        """Return the last commit."""
        raw = await self._log.last(self._subjects.log)
        if raw is None:
            return NOTHING_STORED
        if (raw.sequence, raw.data) != (self._head.last, self._head_message):
            self._head, self._head_message = await self._whole(raw), raw.data
        return self._head

    async def head_after(self, known: StoredCommit) -> tuple[StoredCommit, bool]:
        """Return the last commit, and whether the server has lost a known one. Ask again while a server may be behind.

        Raises:
            CorruptJournalError: the server counts the known commit, but does not deliver it.
        """
        head = await self.head()
        pauses = Pauses(self._publisher.connection.address.timeout_seconds)
        while head.last < known.last:
            if await self.ends_before(known):
                return head, True
            if pauses.over:
                raise CorruptJournalError(
                    f"commit {known.commit.number} of the replica's log was acknowledged, but the log ends with"
                    f" {head.commit.number}"
                )
            await asyncio.sleep(BEHIND_PAUSE_SECONDS)
            head = await self.head()
        return head, not await self._continues(head, known)

    async def ends_before(self, known: StoredCommit) -> bool:
        """Return whether the stream has not yet given out the sequence numbers of a commit."""
        return (await self._log.info_reaching(known.last)).state.last_seq < known.last

    async def _continues(self, head: StoredCommit, known: StoredCommit) -> bool:
        if not known.last or head.commit.name == known.commit.name:
            return True
        if head.commit.number <= known.commit.number:
            return False
        raw = await self._log.at(known.first)
        if raw is None:  # forgotten or archived since
            return head.commit.state.continues(known.commit.state)
        return known.commit.name.encode() in part_of(raw.sequence, raw.data).data  # the first part has the random name

    async def publish(self, commit: Commit, after: StoredCommit, pauses: Pauses) -> StoredCommit | None:
        """Write a commit after another one; return it with its place, or None if the other one is not the last.

        If a commit was stored and is published again, the server rejects it too. So after None, the caller must find
        out which case it is.

        Raises:
            StorageFullError, StorageError: the server rejected the commit; nothing was written.
            NoAnswerError: no server answered. If the commit was sent, the outcome is unknown.
        """
        subject = self._subjects.log_of_events if commit.has_events else self._subjects.log_of_others
        messages = [
            (subject, message) for message in messages_of(commit, self._publisher.connection.sizes.part_bytes_max)
        ]
        last = await self._publisher.publish(messages, after.last, pauses, among=self._subjects.log)
        if last is None:
            return None
        self._head = StoredCommit(last - len(messages) + 1, last, commit)
        _subject, self._head_message = messages[-1]
        return self._head

    async def following(self, sequence: int, limit: int | None = None) -> list[StoredCommit]:
        """Return the commits that start after a message, in order; an empty list if there are none.

        `limit` is the most messages to read, unless the first commit has more.

        Raises:
            CorruptJournalError: a commit is damaged.
        """
        raw, _ = await self._log.read(
            self._subjects.log, sequence + 1, min(limit or READ_MESSAGES_MAX, READ_MESSAGES_MAX)
        )
        found: list[StoredCommit] = []
        place = 0
        while place < len(raw):
            count = part_of(raw[place].sequence, raw[place].data).parts
            if place + count > len(raw):
                if not found:
                    found.append(await self._whole(raw[place]))
                break
            found.append(_stored(raw[place : place + count]))
            place += count
        for stored in found:
            await self._check_that_it_follows(stored, sequence)
            sequence = stored.last
        return found

    async def between(self, sequence: int, head: StoredCommit) -> AsyncIterator[StoredCommit]:
        """Yield the commits before `head` that end after a message. That message may be in the middle of one."""
        found = [] if (first := await self._from(sequence + 1)) is None else [first]
        while found:
            for stored in found:
                if stored.last >= head.first:
                    return
                yield stored
            found = await self.following(found[-1].last, head.last - found[-1].last)  # a busy log has no end

    async def first_that(self, holds: Callable[[Commit], bool], head: StoredCommit) -> StoredCommit | None:
        """Return the first commit up to `head` that fulfils a condition which all later ones fulfil too, or None."""
        low, high, found = 1, head.first, None
        if not head.last or not holds(head.commit):
            return None
        found = head
        while low < high:
            middle = (low + high) // 2
            stored = await self._from(middle)
            if stored is None or stored.first >= high:
                high = middle  # no commit starts in between
            elif holds(stored.commit):
                found, high = stored, min(middle, stored.first)
            else:
                low = stored.last + 1
        return found

    async def check_that_none_is_missing(self, stored: StoredCommit, after: int) -> None:
        """Check that the commits between a log position and the first commit that was found are not damaged."""
        if stored.first > 1 and stored.start > after:
            before = await self._log.next(self._subjects.log, stored.first - 1)
            await self._check_that_it_follows(stored, before.sequence if before is not None else 0)

    async def entries(
        self, after: int, through: int, head: StoredCommit, bytes_max: int = 2**63, behind: int = 0
    ) -> list[tuple[int, LogEntry]]:
        """Return entries after a log position with their positions, up to another position or about `bytes_max` bytes.

        Args:
            after: the position.
            through: the last wanted position.
            head: commits after this one are ignored.
            bytes_max: once this size is reached, no further commit is read.
            behind: the message after which the entries start, if known; 0: search for it.
        """
        found: list[tuple[int, LogEntry]] = []
        byte_count, commits = 0, await self.following(behind) if behind else []
        if not commits:
            stored = await self.first_that(lambda commit: commit.fields.position > after, head)
            commits = [] if stored is None else [stored]
        while commits:
            for each in commits:
                for placed in each.commit.placed_entries:
                    position, entry = placed
                    if after < position <= through:
                        found.append(placed)
                        byte_count += len(entry.body)
                if each.commit.fields.position >= through or each.last >= head.last or byte_count >= bytes_max:
                    return found
            commits = await self.following(commits[-1].last)
        return found

    async def before(self, stored: StoredCommit) -> StoredCommit:
        """Return the commit before another one."""
        number = stored.commit.number - 1
        found = await self.first_that(lambda commit: commit.number >= number, stored)
        return found if found is not None and found.commit.number == number else NOTHING_STORED

    async def _check_that_it_follows(self, stored: StoredCommit, sequence: int) -> None:
        """Raise an error if commits are missing between a message and a commit, unless they were deleted on purpose."""
        if stored.first == sequence + 1 or stored.start <= self._archived_through:
            return
        forgotten_through = (await self.head()).commit.fields.forgotten_through
        if stored.start > forgotten_through and stored.start > await self.archived_through():
            raise CorruptJournalError(f"the replica's log lacks the commits before commit {stored.commit.number}")

    async def purge(self, before: int) -> None:
        """Delete the messages without events below a sequence number."""
        question = {"filter": self._subjects.log_of_others, "seq": before}
        connection = self._publisher.connection
        subject = f"$JS.API.STREAM.PURGE.{log_of(connection.address.name)}"
        answer = await asked_of_jetstream(connection, subject, question, _decode_purged)
        if answer.error is not None:
            raise refusal(answer.error, connection.address.shown, doing="to forget operations")

    async def _from(self, sequence: int) -> StoredCommit | None:
        """Return the first commit that has a message with this sequence number or a higher one."""
        raw = await self._log.next(self._subjects.log, sequence)
        return None if raw is None else await self._whole(raw)

    async def _whole(self, raw: Raw) -> StoredCommit:
        """Return the commit to which a message belongs."""
        part = part_of(raw.sequence, raw.data)
        if part.parts == 1:
            return _stored([raw])
        messages: list[Raw] = []
        first = raw.sequence - part.part
        while len(messages) < part.parts:
            more, _ = await self._log.read(self._subjects.log, first + len(messages), part.parts - len(messages))
            if not more:
                raise CorruptJournalError(f"commit {part.commit} of the replica's log is incomplete")
            messages += more
        return _stored(messages)


def _stored(messages: Sequence[Raw]) -> StoredCommit:
    commit = joined([part_of(raw.sequence, raw.data) for raw in messages])
    return StoredCommit(messages[0].sequence, messages[-1].sequence, commit)
