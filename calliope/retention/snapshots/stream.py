"""The replicated stream `calliope:snapshots:<stream id>`, which has the snapshots of one replicated aggregate."""

import warnings
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import reduce
from hashlib import sha256

from calliope.errors import CorruptRecordError, EventError, EventsRemovedError
from calliope.events.codec import EventCodec
from calliope.limits import STREAM_ID_BYTES_MAX
from calliope.retention.snapshots.record import TYPE_NAME, SharedSnapshot
from calliope.stores.protocol import EventStore, StreamSummary
from calliope.stores.record import StoredRecord, StoredType
from calliope.streams.snapshots import UnreadableSnapshotWarning
from crdts import VersionVector

SNAPSHOTS_KEPT = 2
"""The number of newest snapshots that stay in the journal, with the events that they leave out."""

OVERDUE_EVENTS_MAX = 1_000
"""A snapshot is abandoned if newer ones should have replaced it more than this number of events ago."""

_TYPE = StoredType(TYPE_NAME, 1)
_CODEC = EventCodec(SharedSnapshot)


def snapshots_id(stream_id: str) -> str:
    """Return the id of the stream that has the snapshots of a stream."""
    name = f"calliope:snapshots:{stream_id}"
    if len(name.encode()) <= STREAM_ID_BYTES_MAX:
        return name
    return f"calliope:snapshots#{sha256(stream_id.encode()).hexdigest()}"


async def newest_snapshots(store: EventStore, stream_id: str, limit: int) -> AsyncGenerator[SharedSnapshot]:
    """Yield what `timed_snapshots` does, without the times."""
    async with aclosing(timed_snapshots(store, stream_id, limit)) as snapshots:
        async for snapshot, _ in snapshots:
            yield snapshot


async def timed_snapshots(store: EventStore, stream_id: str, limit: int) -> AsyncGenerator[tuple[SharedSnapshot, int]]:
    """Yield the readable ones among the last snapshots in a journal with their timestamps, the last one first.

    Warns:
        UnreadableSnapshotWarning: for each damaged one.
    """
    summary = await store.stream(snapshots_id(stream_id), kind="replicated")
    if summary is None:
        return
    for after in reversed(range(summary.sequence_number)[-limit:]):
        try:
            page = await store.read_stream(summary.stream_id, after=after, limit=1, kind="replicated")
            known = [record for record in page.records if record.type == _TYPE]  # the others have a newer format
            found = [(_CODEC.decode(record), record.timestamp) for record in known]
        except EventsRemovedError:
            return
        except (CorruptRecordError, EventError) as error:
            warn_of(stream_id, error)
            continue
        for each in found:
            yield each


async def covered_by_kept(store: EventStore, stream: StreamSummary, *, even_abandoned: bool) -> VersionVector | None:
    """Return the events of a stream that none of its newest snapshots needs; None if it has no snapshot.

    Snapshots go only with their stream. If the state has outgrown the limits, or the program saves no more snapshots,
    the last ones would keep all later events in the journal for ever. So abandoned snapshots count only if
    `even_abandoned`.
    """
    covered = [
        VersionVector(each.covered)
        async for each in newest_snapshots(store, stream.stream_id, SNAPSHOTS_KEPT)
        if even_abandoned or not _is_abandoned(each, stream.sequence_number)
    ]
    return reduce(VersionVector.meet, covered) if covered else None


def _is_abandoned(snapshot: SharedSnapshot, event_count: int) -> bool:
    replaced_at = sum(snapshot.covered.values()) + (1 + SNAPSHOTS_KEPT) * snapshot.left_out
    return event_count > replaced_at + OVERDUE_EVENTS_MAX


def needs_archive(snapshot: StoredRecord, archived_count: int) -> bool:
    """Return whether loading from a snapshot is impossible without the first events of its aggregate."""
    try:
        return sum(_CODEC.decode(snapshot).covered.values()) < archived_count
    except EventError:
        return True


def warn_of(stream_id: str, error: Exception) -> None:
    """Warn that a snapshot of a stream is ignored."""
    warnings.warn(f"a snapshot of {stream_id!r} cannot be read: {error}", UnreadableSnapshotWarning, stacklevel=3)
