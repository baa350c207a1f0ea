"""Checks the requests of `Store.restore`, and stages them for SQLite and PostgreSQL in one transaction."""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, Protocol

from calliope.errors import ExpectedVersionError
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import NewEvent, StoredRecord
from calliope.stores.rows.placing import check_may_follow
from calliope.stores.rows.removed_ranges import PositionRange
from calliope.stores.rows.staging import EventRows, EventTables, S, Stream, stage_events


class KeptRequest(NamedTuple):
    """The records of one request to a plain stream, as another journal stores them.

    Attributes:
        records: at least one. They have the same timestamp. An event id of the first one identifies the request.
        start: if the first record begins its stream and has a number above 1, the position of the last removed event.
    """

    records: Sequence[StoredRecord]
    start: int = 0


class Restore(NamedTuple):
    """A request to the writer: the argument of `Store.restore`."""

    requests: Sequence[KeptRequest]


class RestoredRows(EventRows, Protocol):
    """The events that one transaction will write, and what is missing between them.

    Attributes:
        gaps: the ranges of removed positions.
        starts: for each stream without its first events: its number, and the number and position of the last of them.
    """

    gaps: list[PositionRange]
    starts: list[tuple[int, int, int]]


def check_kept(requests: Sequence[KeptRequest], head: int, version_of: Callable[[str], int]) -> None:
    """Raise the errors of `Store.restore` for a journal with this highest position and these versions."""
    versions: dict[str, int] = {}
    for records, _ in requests:
        stream_id, before = records[0].stream_id, records[0].sequence_number - 1
        version = versions.get(stream_id) or version_of(stream_id)
        if version not in (0, before):
            raise ExpectedVersionError(before, version, stream_id)
        versions[stream_id] = records[-1].sequence_number
    for records, _ in requests:
        for record in records:
            if record.position <= head:
                raise ValueError(f"position {record.position} must be above {head}; nothing was written")
            head = record.position


def stage_restored[S: Stream, R: RestoredRows](tables: EventTables[S, R], restore: Restore, staged: R) -> None:
    """Check all requests, then stage their rows.

    Raises:
        ExpectedVersionError, StreamKindError, ValueError: as in `Store.restore`.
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
