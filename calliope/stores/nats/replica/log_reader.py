"""`NatsLogReader`: reads the log, the states and the facts of a replica in JetStream."""

from calliope.stores.nats.listing import NatsListing
from calliope.stores.nats.replica.commits import NatsCommits, StoredCommit
from calliope.stores.nats.replica.notes import NatsNotes, together
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.replica.log_pages import LOG_PAGE_ENTRIES_MAX, gathered_page
from calliope.stores.replica_store import LogPage, StoredState
from calliope.stores.versioned import LogEntry
from crdts import VersionVector

SCAN_BYTES_MAX = 16 * 1024 * 1024
"""The approximate number of bytes that one page searches. The page may be empty although there are more entries."""


class NatsLogReader:
    """Implements the reads of `ReplicaStore`. Used in the store's thread.

    Args:
        commits: the log.
        notes: the notes.
        listing: lists ids.
        subjects: the subjects of the journal.
    """

    def __init__(self, commits: NatsCommits, notes: NatsNotes, listing: NatsListing, subjects: NatsSubjects) -> None:
        self._commits = commits
        self._notes = notes
        self._listing = listing
        self._subjects = subjects

    async def head(self) -> StoredCommit:
        """Return the last commit. Its effects may not be complete yet."""
        return await self._commits.head()

    async def page(self, head: StoredCommit, have: VersionVector, after: int, bytes_max: int) -> LogPage:
        """Return a page of the log, up to the last commit that readers may see; see `ReplicaStore.read_log`."""
        state = head.commit.state
        first = await self._commits.first_that(
            lambda commit: (
                commit.fields.position > after
                and any(number > have[log_id] for log_id, number in commit.fields.vector.items())
            ),
            head,
        )
        if first is not None:
            await self._commits.check_that_none_is_missing(first, after)
        end = LogPage([], max(after, state.position), state.position, state.floor)
        found: list[tuple[int, LogEntry]] = []
        byte_count = scanned = 0
        commits = [] if first is None else [first]
        start = after if first is None else max(after, first.commit.fields.position - len(first.commit.entries))
        while commits:
            for each in commits:
                for position, entry in each.commit.placed_entries:
                    if not after < position <= state.position:
                        continue
                    scanned += len(entry.body)
                    is_forgotten = entry.kind == "operations" and position <= state.forgotten_through
                    if entry.number > have[entry.log_id] and not is_forgotten:
                        found.append((position, entry))
                        byte_count += len(entry.body)
                through = each.commit.fields.position
                if each.last >= head.last or through >= state.position:
                    return gathered_page(found, have, start=start, end=end, bytes_max=bytes_max)
                if byte_count > bytes_max or len(found) > LOG_PAGE_ENTRIES_MAX or scanned > SCAN_BYTES_MAX:
                    cut = LogPage([], max(after, through), state.position, state.floor)
                    return gathered_page(found, have, start=start, end=cut, bytes_max=bytes_max)
            commits = await self._commits.following(commits[-1].last)
        return end if not found else gathered_page(found, have, start=start, end=end, bytes_max=bytes_max)

    async def forget(self, head: StoredCommit) -> None:
        """Delete the operations up to the floor. Those between events stay, and readers skip them."""
        through = head.commit.fields.forgotten_through
        kept = await self._commits.first_that(lambda commit: commit.fields.position > through, head)
        await self._commits.purge((kept or head).first)

    async def state(self, key: str) -> StoredState | None:
        """Return the state of a key, after checking it."""
        return await self._notes.state(key)

    async def states(self, prefix: str, after: str, limit: int, *, bodies: bool) -> list[StoredState]:
        """Return states; see `ReplicaStore.states`."""
        family = self._subjects.states
        states: list[StoredState] = []
        while True:  # a listed key may have no state, and callers take a short page for the last one
            wanted = limit - len(states)
            keys = await self._listing.ids(self._listing.notes, family, family.id_in, prefix, after, wanted)
            found = await together([self._notes.state(key, body=bodies) for key in keys])
            states += [state for state in found if state is not None]
            if len(keys) < wanted or len(states) >= limit:
                return states
            after = keys[-1]

    async def facts(self) -> dict[str, bytes]:
        """Return all facts."""
        family = self._subjects.facts
        names = [family.id_in(subject) for subject in await self._listing.notes.matching(family.all)]
        found = await together([self._notes.fact(each) for each in names])
        return {each: fact for each, fact in zip(names, found, strict=True) if fact is not None}

    async def stream_version(self, stream_id: str) -> VersionVector:
        """Return the last counter of each writer of a stream."""
        return VersionVector(await self._notes.counters(stream_id))
