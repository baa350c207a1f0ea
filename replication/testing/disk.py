"""A simulated disk: the journal of one replica, with the promises of `calliope.stores.replica_store`, without waiting.

A disk is a list of commits, and its contents can be computed again from this list. A crash removes the commits that
were not synced, and a backup is a copy of the list. The log is that of the memory store, which rejects
gaps and forks like every store.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from calliope.errors import StorageFullError
from calliope.stores.memory.log import MemoryLog
from calliope.stores.replica_store import LogPage
from calliope.stores.versioned import UNKNOWN, EntryGathering, EntryKind, LogEntry, Versioned, encode_change, log_entry
from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.effects import (
    Install,
    MergeStates,
    Persist,
    Read,
    Receive,
    Remember,
    Stage,
    StagePiece,
    Unstage,
    UseLog,
)
from replication.core.messages import Piece, SnapshotChunk
from replication.testing.values import AppliedOperations, Values

Entries = list[tuple[int, LogEntry]]
"""Entries with their log positions."""


@dataclass(frozen=True, slots=True)
class WriteOperations:
    """Write the replica's own operations. In the product the replicator does this, not the core."""

    changes: tuple[Versioned, ...]


@dataclass(frozen=True, slots=True)
class WriteEvents:
    """Write the replica's own events. In the product the handle of a replicated stream does this, not the core."""

    changes: tuple[Versioned, ...]


@dataclass(frozen=True, slots=True)
class Forget:
    """Delete operations up to a log position from the log; the states contain them."""

    through: int


Commit = Persist | WriteOperations | WriteEvents | Forget


class Disk:
    """Keeps what was committed, and loses what was not synced when it crashes.

    Args:
        make_values: creates the object that applies operations.

    Attributes:
        log_id: the log that this replica writes.
        vector: the number of the last entry held of each log.
        values: the states of all keys.
        events: for each entry of events, the number of times that it is held.
        facts: what the core stored with `Remember`.
        parts: the received parts of a snapshot.
        pieces: the received pieces of a large state.
        is_full: whether nothing more can be written.
        writes_seams: whether the first entry after a start is a seam.
    """

    __slots__ = ("__dict__", "__weakref__", "log_id", "vector")  # the checks read these two after every step

    log_id: str
    vector: VersionVector

    def __init__(self, make_values: Callable[[], Values] = AppliedOperations) -> None:
        self._make_values = make_values
        self._commits: list[Commit] = []
        self._backups: list[tuple[Commit, ...]] = [()]
        self._synced = 0
        self.is_full = self.writes_seams = False
        self._clear()

    # Contents -----------------------------------------------------------------------------------------------------

    @property
    def floor(self) -> VersionVector:
        """The version up to which entries are held only in states."""
        return self._log.state.floor

    @property
    def head(self) -> int:
        """The highest log position."""
        return self._log.state.position

    @property
    def known_members(self) -> set[str]:
        """The other replicas that are stored as members."""
        return set(_decode_members(self.facts["members"])) if "members" in self.facts else set()

    def page(self, read: Read) -> LogPage:
        """Return the entries that another replica lacks."""
        return self._log.page(read.have, read.after, read.bytes_max)

    @property
    def is_ahead(self) -> bool:
        """Whether the states contain operations that the version vector lacks, as while a snapshot is applied."""
        return bool(self.values.beyond(self.vector))

    def changes(self, read: Read) -> list[Versioned]:
        """Return the changes in the entries that another replica lacks."""
        return [change for entry in self.page(read).entries for change in entry.changes]

    def contents(self) -> dict[str, Any]:
        """Return all values, and how often each entry of events is held."""
        return {**self.values.contents(), "events": dict(self.events)}

    def applied_twice(self) -> list[tuple[str, int]]:
        """Return the entries that were applied more than once."""
        return self.values.applied_twice() + [entry for entry, count in self.events.items() if count > 1]

    def forgettable(self, stable: VersionVector) -> int:
        """Return the log position up to which all operations are stable, so that they can be deleted."""
        through = self._log.state.forgotten_through
        page = self._log.page(VersionVector(), through, 1 << 60)
        for entry in page.entries:
            if entry.kind == "operations" and entry.number > stable[entry.log_id]:
                return through
            through += 1
        return through

    # Writing ------------------------------------------------------------------------------------------------------

    def commit(self, commit: Commit) -> Entries:
        """Make a commit durable, completely or not at all, and return the new entries.

        Raises:
            StorageFullError: the disk is full; nothing was written.
            LogGapError, ForkedLogError: received entries do not continue the log; nothing was written.
        """
        if self.is_full:
            raise StorageFullError("the simulated disk is full")
        entries = self._carry_out(commit)
        self._commits.append(commit)
        self.sync()
        return entries

    def take_effect(self, entry: LogEntry) -> None:
        """Apply an entry to the values or to the events."""
        if entry.kind == "operations":
            self.values.apply(entry)
        else:
            self.events[entry.log_id, entry.number] += 1

    def sync(self) -> None:
        """Protect everything written so far from a crash."""
        self._synced = len(self._commits)

    def crash(self) -> None:
        """Lose everything that was not synced."""
        if self._synced < len(self._commits):
            self._load(self._commits[: self._synced])

    def mark(self) -> int:
        """Make a backup; return its number for `go_back`. Backup 0 is the empty disk."""
        self._backups.append(tuple(self._commits))
        return len(self._backups) - 1

    def go_back(self, mark: int) -> None:
        """Restore a backup. All backups stay, also later ones."""
        self._load(self._backups[mark])

    def clone(self, other: Disk) -> None:
        """Replace the contents by those of another disk."""
        self._load(other._commits)

    def _load(self, commits: Sequence[Commit]) -> None:
        self._commits = list(commits)
        self._synced = len(commits)
        self._clear()
        for commit in self._commits:
            self._carry_out(commit)

    def _clear(self) -> None:
        self._log = MemoryLog()
        self._has_written = False
        self.log_id, self.vector = "", NOTHING_SEEN
        self.values = self._make_values()
        self.events: Counter[tuple[str, int]] = Counter()
        self.facts: dict[str, bytes] = {}
        self.parts: dict[int, SnapshotChunk] = {}
        self.pieces: dict[int, Piece] = {}

    def _carry_out(self, commit: Commit) -> Entries:
        if isinstance(commit, Receive):
            return self._add(self._log.new_among(commit.entries, commit.snapshot or NOTHING_SEEN))
        if isinstance(commit, WriteOperations):
            return self._write("operations", commit.changes)
        if isinstance(commit, WriteEvents):
            return self._write("events", commit.changes)
        if isinstance(commit, MergeStates):
            self.values.merge(commit.states)
        elif isinstance(commit, (Stage, StagePiece, Unstage)):
            self._stage(commit)
        elif isinstance(commit, Install):
            self._log.install(commit.vector)
            self.vector = self._log.state.vector
        elif isinstance(commit, Remember):
            self._remember(commit)
        elif isinstance(commit, UseLog):
            self._log.state = self._log.state.using(commit.log_id)
            self.log_id, self._has_written = commit.log_id, False
        else:
            self._log.forget_operations(commit.through)
        return []

    def _stage(self, commit: Stage | StagePiece | Unstage) -> None:
        if isinstance(commit, Stage):
            self.parts[commit.number] = commit.chunk
        elif isinstance(commit, StagePiece):
            self.pieces[commit.number] = commit.piece
        else:
            self.parts.clear()
            self.pieces.clear()

    def _write(self, kind: EntryKind, changes: Sequence[Versioned]) -> Entries:
        number = self.vector[self.log_id] + 1
        if self._has_written or not self.writes_seams:
            return self._add([log_entry(self.log_id, number, kind, changes, self._last_checksum())])
        gathering = EntryGathering(self.log_id, number - 1, self._last_checksum())
        gathering.is_seam = self._has_written = True
        gathering.add(kind, list(map(encode_change, changes)))
        return self._add(gathering.entries())

    def _last_checksum(self) -> int:
        """Return the checksum of our last entry, like a store: unknown if only states have it after a start."""
        known, number = self._log.state.checksum, self.vector[self.log_id]
        if known != UNKNOWN or not number:
            return known
        have = self.vector.without(self.log_id).merge(VersionVector({self.log_id: number - 1}))
        return next((entry.checksum for entry in self._log.page(have, 0, 1 << 60).entries), UNKNOWN)

    def _add(self, entries: Sequence[LogEntry]) -> Entries:
        position = self.head
        self._log.add(entries)
        self.vector = self._log.state.vector
        for entry in entries:
            self.take_effect(entry)
        return list(enumerate(entries, position + 1))

    def _remember(self, remember: Remember) -> None:
        if remember.fact is None:
            self.facts.pop(remember.name, None)
        else:
            self.facts[remember.name] = remember.fact


_decode_members = msgspec.msgpack.Decoder(dict[str, str]).decode
