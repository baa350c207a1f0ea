"""Decides what `RestorableStore.restore` writes, for SQLite and PostgreSQL. One call is one transaction."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol, TypeVar

from calliope.stores.protocol import AppendRequest
from calliope.stores.record import NewEvent, StoredRecord
from calliope.stores.restoring import KeptRequest, check_kept
from calliope.stores.rows.placing import check_may_follow
from calliope.stores.rows.removed_ranges import PositionRange
from calliope.stores.rows.staging import EventRows, EventTables, S, stage_events


class Restore(NamedTuple):
    """A request to the writer: the argument of `RestorableStore.restore`."""

    requests: Sequence[KeptRequest]


class RestoredRows(EventRows, Protocol):
    """The events that one transaction will write, and what is missing between them.

    Attributes:
        gaps: the ranges of removed positions.
        starts: for each stream without its first events: its number, and the number and position of the last of them.
    """

    gaps: list[PositionRange]
    starts: list[tuple[int, int, int]]


R = TypeVar("R", bound=RestoredRows)


def stage_restored(tables: EventTables[S, R], restore: Restore, staged: R) -> None:
    """Check all requests, then stage their rows.

    Raises:
        ExpectedVersionError, StreamKindError, ValueError: as in `RestorableStore.restore`.
    """

    def version_of(stream_id: str) -> int:
        stream = tables.stream(stream_id, "plain")
        check_may_follow(AppendRequest(stream_id, "plain", (), 0), stream.kind, stream.sequence_number)
        return stream.sequence_number

    check_kept(restore.requests, tables.head, version_of)
    for records, start in restore.requests:
        first = records[0]
        stream = tables.stream(first.stream_id, "plain")
        if stream.number == 0:
            tables.create(request_of(records), stream, staged)
            stream.sequence_number = first.sequence_number - 1
            if stream.sequence_number:
                staged.starts.append((stream.number, stream.sequence_number, start))
        for run in _without_gaps(records):
            if run[0].position > tables.head + 1:
                staged.gaps.append((tables.head + 1, run[0].position - 1))
                tables.head = run[0].position - 1
            stage_events(tables, request_of(run), stream, staged)
        if first.attributes.event_id is not None:
            staged.named[stream.number, first.attributes.event_id] = list(records)


def request_of(records: Sequence[StoredRecord]) -> AppendRequest:
    """Return a request with the events of these records."""
    events = [NewEvent(record.type, record.payload, record.attributes) for record in records]
    return AppendRequest(records[0].stream_id, "plain", events, records[0].timestamp)


def _without_gaps(records: Sequence[StoredRecord]) -> Iterator[Sequence[StoredRecord]]:
    """Divide a request where its positions jump, as they do in NATS if it fills several messages."""
    start = 0
    for index in range(1, len(records)):
        if records[index].position != records[index - 1].position + 1:
            yield records[start:index]
            start = index
    yield records[start:]
