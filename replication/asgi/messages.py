"""The messages between workers that can have several forms. Each travels as an array of its fields.

The forms carry no tag, and workers of different releases share a node. So the number of fields tells the forms of one
message apart, here and nowhere else, and no form may gain or lose a field.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

type Place = tuple[bytes, int]
"""The id of a key's `Trail`, and how many of its operations a copy has."""


class WholeValue(NamedTuple):
    """A value with its whole state, for a worker that has no copy of it."""

    type_name: str
    content: bytes
    log_id: str


class PlacedValue(NamedTuple):
    """A value with its whole state, for a worker whose copy has no place in the key's trail."""

    type_name: str
    content: bytes
    log_id: str
    place: Place


class ChangedValue(NamedTuple):
    """The operations that a worker's copy lacks, and the place and the version that it has after them."""

    type_name: str
    content: Sequence[bytes]
    log_id: str
    place: Place
    version: dict[str, int]


type SentValue = WholeValue | PlacedValue | ChangedValue


class PresentEnded(NamedTuple):
    """The node has sent the current values of all followed keys."""


class KeyUnreadable(NamedTuple):
    """The node cannot read a followed key."""

    key: str
    type_name: str
    reason: str


class KeyUpdated(NamedTuple):
    """A followed key has a new value."""

    key: str
    value: SentValue
    origin: str | None
    is_deleted: bool


type FeedItem = PresentEnded | KeyUnreadable | KeyUpdated


class StoreRecords(NamedTuple):
    """The question that stores the changes of a session. Without events, the last field does not travel."""

    name: str
    changes: bytes
    in_bulk: bool
    events: bytes | None = None


_VALUES: dict[int, type[SentValue]] = {len(each._fields): each for each in (WholeValue, PlacedValue, ChangedValue)}


def sent_value(fields: Sequence[Any]) -> SentValue:
    """Return the value that has arrived as an array."""
    return tuple.__new__(_VALUES[len(fields)], fields)  # much faster than the constructor


def feed_item(fields: Sequence[Any]) -> FeedItem:
    """Return the item of a feed of updates that has arrived as an array."""
    match fields:
        case key, value, origin, is_deleted:
            return tuple.__new__(KeyUpdated, (key, sent_value(value), origin, is_deleted))
        case ():
            return PresentEnded()
    return KeyUnreadable(*fields)
