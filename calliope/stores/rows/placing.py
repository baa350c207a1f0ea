"""Checks what a request expects of its stream, and gives its events their positions and sequence numbers."""

from calliope.errors import ExpectedVersionError, StreamKindError
from calliope.limits import POSITION_MAX, checked_number
from calliope.stores.protocol import AppendRequest, StreamKind
from calliope.stores.record import StoredRecord

NEEDS_WRITER = "a replicated stream needs a writer: use append_replicated"


def check_start(request: AppendRequest) -> None:
    """Check that `starts_after` leaves valid sequence numbers for all events of a request.

    Raises:
        TypeError, ValueError: it does not.
    """
    checked_number("starts_after", request.starts_after, maximum=POSITION_MAX - len(request.events))


def check_may_follow(request: AppendRequest, kind: StreamKind, sequence_number: int) -> None:
    """Check that a stream has the kind and the version that a request expects.

    Raises:
        StreamKindError: the stream is of another kind.
        ExpectedVersionError: the stream has another version.
    """
    if kind != request.kind:
        raise StreamKindError(request.stream_id, request.kind, kind)
    if request.expected_version is not None and request.expected_version != sequence_number:
        raise ExpectedVersionError(request.expected_version, sequence_number, request.stream_id)


def placed(request: AppendRequest, position: int, sequence_number: int) -> list[StoredRecord]:
    """Return the records of a request, numbered from the given position and sequence number on.

    This loop takes most of the Python time of a commit, so it avoids repeated attribute lookups.
    """
    stream_id, timestamp = request.stream_id, request.timestamp
    records = []
    for event in request.events:
        position += 1
        sequence_number += 1
        records.append(
            StoredRecord(position, stream_id, sequence_number, event.type, timestamp, event.payload, event.attributes)
        )
    return records
