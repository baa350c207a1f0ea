"""Decides what an append to a plain stream writes, for SQLite and PostgreSQL. Each store supplies `EventTables`.

A request is checked completely before anything is staged, so a rejected request leaves nothing to undo.
"""

# ruff: noqa: UP047 - only a `TypeVar` can state a variance

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from calliope.stores.protocol import AppendRequest, StreamKind
from calliope.stores.record import StoredRecord, StoredType, position_of_minted_id
from calliope.stores.rows.event_rows import KnownType, NewRow, checksum_seed, row_of, rows_of
from calliope.stores.rows.placing import NEEDS_WRITER, check_may_follow, placed

STREAMS_REMEMBERED_MAX = 65_536
"""The maximum number of streams that a writer remembers; it forgets the oldest first."""


@dataclass(slots=True)
class Stream:
    """What a writer remembers of a stream.

    Attributes:
        number: the number of its row; 0 if it has no row yet.
        kind: its kind.
        sequence_number: the number of its last event.
        types: the number and the checksum seed of each event type that was written to it.
    """

    number: int
    kind: StreamKind
    sequence_number: int
    types: dict[StoredType, KnownType] = field(default_factory=dict)


class EventRows(Protocol):
    """The events that one transaction will write.

    Attributes:
        records: the new records.
        named: the records of requests with an event id, by the stream's number and the event id.
    """

    records: list[StoredRecord]
    named: dict[tuple[int, str], list[StoredRecord]]

    def add(self, row: NewRow, tags: Sequence[str]) -> None:
        """Add a row of the event table, and the tags of its events."""
        ...


S = TypeVar("S", bound=Stream)
R = TypeVar("R", bound=EventRows)
R_contra = TypeVar("R_contra", bound=EventRows, contravariant=True)


class EventTables(Protocol[S, R_contra]):
    """The stored streams and events, as seen inside a transaction.

    Attributes:
        journal_id: the id of the journal.
        head: the highest position, including staged records.
    """

    journal_id: str
    head: int

    def stream(self, stream_id: str, kind: StreamKind) -> S:
        """Return the stream of this kind. If it does not exist, return the one of the other kind, or a new one."""
        ...

    def create(self, request: AppendRequest, stream: S, staged: R_contra) -> None:
        """Give a new stream its number and remember it. Record `request.starts_after` unless it is 0."""
        ...

    def type_number(self, stored_type: StoredType, staged: R_contra) -> int:
        """Return the number of an event type; a new type gets one."""
        ...

    def named(self, event_id: str, stream: S, staged: R_contra) -> list[StoredRecord] | None:
        """Return the records of the request with an event id in a stream, or None."""
        ...

    def record_at(self, position: int) -> StoredRecord | None:
        """Return the stored record at a position, or None if it was removed."""
        ...


def stage_plain(tables: EventTables[S, R], request: AppendRequest, staged: R) -> list[StoredRecord]:
    """Check a request and stage its rows; return its records, or those of an earlier request with its event id.

    Raises:
        ExpectedVersionError, StreamKindError, ValueError: as in `EventStore.append`.
    """
    kind, event_id = request.kind, request.event_id
    stream = tables.stream(request.stream_id, kind)
    # The event id comes before the expected version. A retry expects the version from before its own first attempt,
    # and would be rejected although it was written.
    if event_id is not None and (earlier := written_before(tables, request, stream, staged)) is not None:
        return earlier
    if request.expected_version is not None or stream.kind != kind:
        check_may_follow(request, stream.kind, stream.sequence_number)
    if kind != "plain":
        raise ValueError(NEEDS_WRITER)
    records = stage_events(tables, request, stream, staged)
    if event_id is not None:  # a retry may be in the same batch, when no table has this id yet
        staged.named[stream.number, event_id] = records
    return records


def written_before(
    tables: EventTables[S, R], request: AppendRequest, stream: S, staged: R
) -> list[StoredRecord] | None:
    """Return the records of an earlier request with the same event id in a plain stream, or None."""
    event_id = request.event_id
    if event_id is None or not stream.number or not stream.kind == request.kind == "plain":
        return None
    return tables.named(event_id, stream, staged) or _with_minted_id(tables, request.stream_id, event_id, staged)


def stage_events(tables: EventTables[S, R], request: AppendRequest, stream: S, staged: R) -> list[StoredRecord]:
    """Give the events of a checked request their places. Stage their rows, and the row of the stream if it is new."""
    if stream.number == 0:
        tables.create(request, stream, staged)
        stream.sequence_number = request.starts_after
    records = placed(request, tables.head, stream.sequence_number)
    last = records[-1]
    if len(records) == 1:
        known = stream.types.get(last.type) or _new_type(tables, last.type, last.stream_id, stream, staged)
        staged.add(row_of(last, stream.number, known), last.attributes.tags)
    else:
        _stage_rows(tables, records, stream, staged)
    tables.head, stream.sequence_number = last.position, last.sequence_number
    staged.records += records
    return records


def _stage_rows(tables: EventTables[S, R], records: Sequence[StoredRecord], stream: S, staged: R) -> None:
    def known(stored_type: StoredType) -> KnownType:  # a closure in `stage_events` would slow down single events
        return stream.types.get(stored_type) or _new_type(tables, stored_type, records[0].stream_id, stream, staged)

    for row, tags in rows_of(records, stream.number, known):
        staged.add(row, tags)


def _new_type(tables: EventTables[S, R], stored_type: StoredType, stream_id: str, stream: S, staged: R) -> KnownType:
    known = stream.types[stored_type] = tables.type_number(stored_type, staged), checksum_seed(stream_id, stored_type)
    return known


def _with_minted_id(tables: EventTables[S, R], stream_id: str, event_id: str, staged: R) -> list[StoredRecord] | None:
    """Return the event of a plain stream to which the journal gave this id, or None."""
    position = position_of_minted_id(event_id, tables.journal_id)
    stored_through = staged.records[0].position - 1 if staged.records else tables.head
    record = None if position is None or position > stored_through else tables.record_at(position)
    if record is None or (record.stream_id, record.kind, record.attributes.event_id) != (stream_id, "plain", None):
        return None
    return [record]
