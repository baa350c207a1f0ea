"""`LogTrimmer`: deletes the commits of a replica's log whose events are archived.

A message cannot be changed, so a commit stays while it has an operation that is not forgotten. JetStream purges only
from the start of a subject. After a commit that stays, the others are therefore deleted one by one. A commit of several
messages waits for a purge, because half of it would look like damage.

Invariant: the fact about the archive is stored first, so readers know that the gaps are not damage.
"""

import asyncio

from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.replica.commit import Commit
from calliope.stores.nats.replica.commits import NatsCommits, StoredCommit
from calliope.stores.nats.replica.notes import together
from calliope.stores.nats.subjects import NatsSubjects

_DOING = "to remove archived log entries"


class LogTrimmer:
    """Walks through the archived part of the log. Used in the store's thread.

    Attributes:
        is_done: whether the last walk ended. At first it is False, because an earlier process may have been killed.
    """

    def __init__(self, commits: NatsCommits, log: NatsLog, subjects: NatsSubjects) -> None:
        self.is_done = False
        self._commits = commits
        self._log = log
        self._subjects = subjects
        self._lock = asyncio.Lock()
        self._forgotten_through = 0
        self._sequence = 0
        self._subjects_in_use: set[str] = set()

    async def step(self, head: StoredCommit) -> bool | None:
        """Delete some commits before one whose effects are complete; return None if another step must follow."""
        async with self._lock:
            forgotten = head.commit.fields.forgotten_through
            if forgotten > self._forgotten_through:  # commits that had to stay may go now
                self._forgotten_through, self._sequence, self._subjects_in_use = forgotten, 0, set()
            through = await self._commits.archived_through()
            found = await self._commits.following(self._sequence)
            archived = [each for each in found if each.last < head.first and each.commit.fields.position <= through]
            if archived:
                await self._delete(archived)
                self._sequence = archived[-1].last
            self.is_done = not found or len(archived) < len(found)
            return self.is_done or None

    async def _delete(self, commits: list[StoredCommit]) -> None:
        in_use, purged_through, singles = set(self._subjects_in_use), dict[str, int](), list[int]()
        for stored in commits:
            subject = self._subjects.log_of_events if stored.commit.has_events else self._subjects.log_of_others
            if self._has_operations(stored.commit):
                in_use.add(subject)
            elif subject not in in_use:
                purged_through[subject] = stored.last
            elif stored.first == stored.last:
                singles.append(stored.last)
        for subject, last in purged_through.items():
            await self._log.purge(subject, before=last + 1, doing=_DOING)
        await together([self._log.delete(sequence, doing=_DOING) for sequence in singles])
        self._subjects_in_use = in_use

    def _has_operations(self, commit: Commit) -> bool:
        return any(
            entry.kind == "operations" and position > self._forgotten_through
            for position, entry in commit.placed_entries
        )
