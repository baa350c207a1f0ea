"""`EventStore`: the methods that every store must have. `Store` adds all that is optional (`store.py`).

A store keeps records in one order, their `position`, and returns them in that order. It handles bytes, never classes.
Test a new store with `calliope.testing.EventStoreContract`, which checks everything that the rest of the library
relies on.

Invariant: `append` returns only when the records are durable. They become visible in `tail` after that.
Invariant: a reader never misses a position, and never sees a lower position after a higher one.
Invariant: each request is written as a whole or not at all, also when its caller is cancelled. A cancelled caller
    does not know which; with an event id it can safely send the request again.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import msgspec

from calliope.stores.record import NewEvent, Selection, StoredRecord, StoredType, StreamKind
from calliope.stores.run import RecordRun, Run
from calliope.stores.tail import Tail

__all__ = [
    "AppendRequest",
    "EventStore",
    "Page",
    "RecordRun",
    "StoredSnapshot",
    "StreamKind",
    "StreamSummary",
    "before_last_seen",
]


class AppendRequest(msgspec.Struct, frozen=True, gc=False):
    """A request to add events to one stream, all or nothing.

    Attributes:
        stream_id: the stream.
        kind: the kind that the caller expects the stream to have.
        events: one or more events. If they all share one `Attributes` object (the first may differ in its event id),
            a store may store them together.
        timestamp: when they were persisted, in microseconds since 1970 UTC.
        expected_version: the sequence number that the stream must have now (0: no events), or None for any.
        event_id: identifies the request, so that a repetition is not written again. The attributes of the first event
            contain it too.
        starts_after: if the stream has no events, its first event gets the next sequence number. An archive uses this
            for a stream whose earlier events are elsewhere. Only a store that can remove events supports more than 0.
    """

    stream_id: str
    kind: StreamKind
    events: Sequence[NewEvent]
    timestamp: int
    expected_version: int | None = None
    event_id: str | None = None
    starts_after: int = 0


@dataclass(frozen=True, slots=True)
class Page:
    """A part of the requested records, read at one moment.

    Attributes:
        run: the records, in order; `RecordRun` makes it from a list. Fewer than `limit`, or none, do not mean the end:
            see `complete`. They keep the form in which they were read until `records` or their payloads are needed.
        through: every matching record up to this position has now been read.
        head: the journal's highest position at that moment.
        is_id_unused: no stream of any kind had the requested id at that moment. A store need not set this; it saves
            the reader of an empty page a call of `stream`.
        has_deletions: the journal had begun to delete replicated events at that moment; see `replica/deleting.py`. A
            page of a plain stream need not say so.
        is_id_new: the id was unused, and had no note that closes it (`notes.py`). A store need not set this; it saves
            the first command of an aggregate a read.
    """

    run: Run
    through: int
    head: int
    is_id_unused: bool = False
    has_deletions: bool = False
    is_id_new: bool = False

    @property
    def records(self) -> list[StoredRecord]:
        """The records, one for each event."""
        return self.run.records

    @property
    def complete(self) -> bool:
        """Whether this page reached the end of the journal as it was at that moment."""
        return self.through >= self.head


@dataclass(frozen=True, slots=True)
class StreamSummary:
    """The id and kind of a stream, and the sequence number of its last event."""

    stream_id: str
    kind: StreamKind
    sequence_number: int


class StoredSnapshot(msgspec.Struct, frozen=True, gc=False):
    """An encoded state, with the sequence number up to which it includes its stream.

    Attributes:
        snapshot_id: names what the state belongs to; usually a stream id.
        sequence_number: the last event that the state includes.
        type: the stored type name and schema version of the state.
        timestamp: when it was saved, in microseconds since 1970 UTC.
        payload: the encoded state; None if it was not requested or is damaged.
    """

    snapshot_id: str
    sequence_number: int
    type: StoredType
    timestamp: int
    payload: bytes | None


def before_last_seen(snapshot: StoredSnapshot | None) -> int:
    """Return the `after` of a page that starts with the last event that the snapshot includes.

    So the caller sees whether the stream still contains that event.
    """
    return 0 if snapshot is None else max(snapshot.sequence_number - 1, 0)


class EventStore(Protocol):
    """Keeps records and snapshots, durably and in order.

    Attributes:
        journal_id: the permanent id of this journal, unique among all journals.
        tail: the newest records in memory. The store publishes to it, which wakes live readers.
        places_in_order: whether requests to different streams get positions in the order in which one event loop
            submitted them, without waiting in between. Requests to the same stream always do.
    """

    journal_id: str
    tail: Tail

    @property
    def places_in_order(self) -> bool: ...  # noqa: D102 - see above

    async def append(self, request: AppendRequest) -> list[StoredRecord]:
        """Write a request durably and return its records.

        Concurrent requests may share a commit, but each succeeds or fails on its own. If the stream already contains
        the request's event id, return the records of the first request and write nothing.

        Raises:
            ExpectedVersionError: the stream has another version; nothing was written.
            StreamKindError: the stream is of another kind; nothing was written.
            ValueError: the request is for a replicated stream (see `ReplicaStore.append_replicated`), or its
                `starts_after` is out of range; nothing was written.
            StorageFullError: the storage is full; nothing was written.
            StorageError: the outcome is unknown.
            JournalClosedError: the store is closed; nothing was written.
        """
        ...

    async def read_stream(self, stream_id: str, *, after: int, limit: int, kind: StreamKind | None = None) -> Page:
        """Return records of one stream with sequence numbers above `after`, at most `limit`, in order.

        Usually one id has one stream. If this journal has a plain stream and another replica created a replicated
        stream with the same id, there are two, each with its own sequence numbers. `kind` chooses one; None means the
        plain one.

        Raises:
            CorruptRecordError: the first record is damaged. If a later one is, the page ends before it.
            EventsRemovedError: the events after `after` were removed; see `Store.remove_events`.
        """
        ...

    async def read_all(self, selection: Selection, *, after: int, limit: int) -> Page:
        """Return matching records of all streams with positions above `after`, at most `limit`, in order.

        Raises:
            CorruptRecordError: as in `read_stream`.
            EventsRemovedError: events of a selected stream with positions above `after` were removed, and the selection
                does not have `skip_removed`.
        """
        ...

    async def stream(self, stream_id: str, *, kind: StreamKind | None = None) -> StreamSummary | None:
        """Return the summary of a stream, or None if it has no events; `kind` is as in `read_stream`."""
        ...

    async def streams(self, *, prefix: str, after: str, limit: int) -> list[StreamSummary]:
        """Return summaries of streams whose ids begin with `prefix` and sort after `after`, by code point.

        `limit` counts ids. If an id has a stream of each kind, both are returned, the plain one first.
        """
        ...

    async def save_snapshot(self, snapshot: StoredSnapshot) -> None:
        """Save a snapshot durably. It replaces a snapshot with the same id and sequence number."""
        ...

    async def load_snapshot(self, snapshot_id: str, *, through: int) -> StoredSnapshot | None:
        """Return the newest snapshot of an id that includes no event after `through`; a damaged one has no payload."""
        ...

    async def read_since_snapshot(
        self, stream_id: str, *, through: int, limit: int
    ) -> tuple[StoredSnapshot | None, Page]:
        """Return the results of `load_snapshot` and of `read_stream` for the plain stream, read at the same moment.

        The page starts with the last event that the snapshot includes, or with the first event if there is no snapshot.

        Raises:
            CorruptRecordError: as in `read_stream`.
        """
        ...

    async def list_snapshots(self, snapshot_id: str) -> list[StoredSnapshot]:
        """Return all snapshots of an id without their payloads, newest first."""
        ...

    async def snapshot_ids(self, *, after: str, limit: int) -> list[str]:
        """Return the ids that have snapshots and sort after `after`, by code point, at most `limit`."""
        ...

    async def delete_snapshots(self, snapshot_id: str, *, keep: int) -> int:
        """Delete all snapshots of an id except the newest `keep`; return how many were deleted."""
        ...

    async def aclose(self) -> None:
        """Complete the accepted requests, then release all resources. A second call does nothing."""
        ...


async def has_deletions(store: EventStore) -> bool:
    """Return whether a journal has begun to delete replicated events. It takes one short read."""
    return (await store.read_all(Selection(skip_removed=True), after=store.tail.position, limit=1)).has_deletions


async def head_of(store: EventStore) -> int:
    """Return the journal's current highest position, even if another process has written since."""
    while True:
        setbacks = len(store.tail.setbacks)
        page = await store.read_all(Selection(skip_removed=True), after=store.tail.position, limit=1)
        if setbacks == len(store.tail.setbacks):  # otherwise the page may have begun beyond the end
            return page.head
