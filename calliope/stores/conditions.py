"""`JointAppend`: the request of `Store.append_jointly`, which writes to several streams, and only if a condition holds.

The condition is the append condition of https://dcb.events/specification/. It has a method of its own, so a store that
does not know conditions never gets one, and cannot ignore it.

Invariant: a store checks the condition and writes the events under one lock. The check also sees the requests that
    share the commit.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import msgspec

from calliope.errors import ConditionFailedError, UnknownEventTypeError
from calliope.stores.protocol import AppendRequest, Page
from calliope.stores.record import Selection, StoredRecord

__all__ = ["JointAppend", "Listed", "Unchecked", "UnlistedTypeError", "check_among", "repeated"]


class Unchecked(msgspec.Struct, frozen=True, gc=False):
    """The records that may lack tags which their classes declare, because they came after the caller last looked.

    Attributes:
        types: the names of their types.
        after: their positions are higher than this one.
        completed: returns such a record with its declared tags, or the same object if it lacks none. Any thread may
            call it. It raises only `UnreadableEventError`, which refuses the request.
    """

    types: frozenset[str]
    after: int
    completed: Callable[[StoredRecord], StoredRecord]


class Listed(msgspec.Struct, frozen=True, gc=False):
    """The types that a caller has considered for its condition.

    Attributes:
        types: their names.
        through: every record up to this position has one of them.
        lineages: each name with the base classes that the caller has seen stored with it.
    """

    types: frozenset[str]
    through: int
    lineages: frozenset[tuple[str, tuple[str, ...]]] = frozenset()

    def includes(self, record: StoredRecord) -> bool:
        """Return whether the caller has considered the type of a record, and its base classes."""
        name, bases = record.type.name, record.bases
        return (name, bases) in self.lineages if bases else name in self.types


class UnlistedTypeError(UnknownEventTypeError):
    """A record may concern a condition, and its type is not `Listed`; nothing was written."""

    def __init__(self, record: StoredRecord) -> None:
        super().__init__(record.stream_id, record.position, *record.type, "is of a type that is new in the journal")


class JointAppend(msgspec.Struct, frozen=True, gc=False):
    """A request to add events to one or more plain streams, all or nothing.

    Attributes:
        parts: what to add, in order. Only the first part of a stream has an expected version, and no part has
            `starts_after`. Either all parts have event ids or none has; those of one stream differ.
        unless: write nothing if a stored record after the position `after` matches one of these. Each has only types
            and tags. Removed records do not count, whatever `skip_removed` says.
        after: see `unless`.
        versions: the sequence numbers that further plain streams must have, by their ids.
        unchecked: these records also match `unless` by their declared tags.
        setbacks: the length of the store's `Tail.setbacks` when the caller read up to `after`. The condition fails if
            a later setback went below that position, because new records reuse the lost positions.
        listed: write nothing if a record after `after` has the tags of one of `unless`, and another type than these.
            A store may also refuse for such a record with other tags.
        reconnections: for a store that counts its `reconnections`: write nothing, and raise `SetbackError`, if it no
            longer has this value. The caller relies on other data of the store's server, which a failover may lose.
    """

    parts: Sequence[AppendRequest]
    unless: Sequence[Selection] = ()
    after: int = 0
    versions: dict[str, int] = {}
    unchecked: Unchecked | None = None
    setbacks: int | None = None
    listed: Listed | None = None
    reconnections: int | None = None


class PartlyRepeatedError(ValueError):
    """Only some parts of a request were written before; nothing was written.

    Attributes:
        event_ids: the event ids of those parts.
    """

    event_ids: frozenset[str | None] = frozenset()


def repeated(request: JointAppend, earlier: Sequence[list[StoredRecord] | None]) -> list[list[StoredRecord]]:
    """Return the reply to a request that was written before, or an empty list if it is new.

    Args:
        request: the request.
        earlier: for each part, the stored records with its event id, or None.

    Raises:
        PartlyRepeatedError: only some of the parts were written before.
    """
    found = [records for records in earlier if records is not None]
    if 0 < len(found) < len(earlier):
        known = [part for part, records in zip(request.parts, earlier, strict=True) if records is not None]
        part = known[0]
        error = PartlyRepeatedError(
            f"another request has used the event id {part.event_id!r} in stream {part.stream_id!r}; a repeated request"
            " must repeat the event ids of all its changes, and a new one none; nothing was written"
        )
        error.event_ids = frozenset([each.event_id for each in known])
        raise error
    return found


def beyond_the_end(after: int, head: int) -> ValueError:
    """Return the error for a condition that would overlook the next events, up to its position."""
    return ValueError(
        f"the condition begins after position {after}, but the journal ends at {head}: the position is from another"
        " journal, or from before a restore; read again; nothing was written"
    )


def check_among(request: JointAppend, records: Iterable[StoredRecord], head: int) -> None:
    """Check a condition against all records after its position. The errors are those of `append_jointly`."""
    if request.after > head:
        raise beyond_the_end(request.after, head)
    unchecked, listed = request.unchecked, request.listed
    for record in records:
        if listed and record.position > listed.through and not listed.includes(record):
            raise UnlistedTypeError(record)
        may_lack_tags = unchecked and record.position > unchecked.after and record.type.name in unchecked.types
        tagged = unchecked.completed(record) if unchecked and may_lack_tags else record
        if any(selection.matches(tagged) for selection in request.unless):
            raise ConditionFailedError(record.position, request.after)


def first_match(read: Callable[[Selection, int, int], Page], selection: Selection, after: int) -> int:
    """Return the position of the first record after a position that matches, or 0. `read` works like `read_all`."""
    selection = replace(selection, skip_removed=True)
    while True:
        page = read(selection, after, 1)
        if page.records or page.complete:
            return page.records[0].position if page.records else 0
        after = page.through
