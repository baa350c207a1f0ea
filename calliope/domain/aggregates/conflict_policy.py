"""Conflict policies: decide which of the changes count that several replicas made concurrently.

Based on Terry et al., "Managing Update Conflicts in Bayou" (SOSP 1995). Every replica puts the changes into the same
order. For each change whose writer had not seen everything before it, a pure function decides which of its events
count. The journal keeps all events; the policy only decides what they mean.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, TypeVar

from crdts import VersionVector

State = TypeVar("State")
Event = TypeVar("Event")


@dataclass(frozen=True)
class Change[Event]:
    """The events of one command on one replica.

    Attributes:
        id: the id of its first event. If two replicas executed the same command concurrently, both changes have this
            id.
        events: the events, in order.
        replica_id: the replica that executed the command.
        timestamp: the time of the execution, by that replica's clock.
        metadata: the metadata of the events.
        version: what that replica had observed of the stream, including these events.
        place: its place in the order that is the same on all replicas.
    """

    id: str
    events: tuple[Event, ...]
    replica_id: str
    timestamp: datetime
    metadata: Mapping[str, Any] = field(repr=False)
    version: VersionVector
    place: tuple[int, datetime, str, str] = field(repr=False)


ConflictPolicy = Callable[[State, Change[Event]], Event | Sequence[Event] | None]
"""Gets the state before a change, and the change, which was decided on another state. Returns the events that count.

The writer of the change had not observed everything that counts before it, so its reasons may no longer hold. Return
`change.events` if the change is still valid, no events if it is not, or other events instead: a part of them, or
compensating ones.

A policy must be pure, read only its arguments, never raise, and be the same on all replicas. Then all replicas with the
same events have the same state.

A policy never gets an `UnknownEvent`. These always count, so that the state shows that it is incomplete.
"""


def all_stand[Event](state: object, change: Change[Event]) -> Sequence[Event]:
    """Accept every change. Use this for aggregates whose events do not affect each other."""
    return change.events


def first_stands[Event](state: object, change: Change[Event]) -> Sequence[Event]:
    """Accept only the first of several conflicting changes, in the common order, and ignore the others."""
    return ()
