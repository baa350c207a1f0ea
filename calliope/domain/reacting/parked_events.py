"""The events about parked events, in a separate stream for each follower.

Projections, process managers and receptors are *followers*. The stream is `calliope:projection:<name>`, or
`calliope:parked:<kind>:<name>` for the others. Every process with access to the journal can read there what is parked,
and request a retry or a skip. The running follower reads it too.
"""

from dataclasses import dataclass, field

from calliope.event import event


@event("calliope.event-parked")
@dataclass(frozen=True)
class EventParked:
    """A follower could not handle an event.

    Attributes:
        position: the event's position.
        event_type: its stored type name; empty if the record is damaged.
        stream_id: its stream; empty if the record is damaged.
        error: the text of the last error.
        attempts: how often the event was tried. 0: it is *held*, because an earlier event of its process,
            or an earlier command to its receiver, is parked.
        traceback: where the last error was raised; empty in events of releases before 0.2.
        process_id: the process that should receive the event; empty if there is none, or it is unknown.
        receiver: the aggregate whose later commands a receptor holds behind this one; otherwise empty. `process_id`
            cannot serve here: a partition of a receptor of 0.12.0 would try forever to release what belongs to another.
    """

    position: int
    event_type: str
    stream_id: str
    error: str
    attempts: int
    traceback: str = field(default="", compare=False, repr=False)
    process_id: str = field(default="", compare=False, repr=False, kw_only=True)
    receiver: str = field(default="", compare=False, repr=False, kw_only=True)


@event("calliope.event-skipped")
@dataclass(frozen=True)
class EventSkipped:
    """A parked event is skipped forever.

    Attributes:
        position: the event's position.
        error: why it could not be handled.
    """

    position: int
    error: str


@event("calliope.projection-parked")
@dataclass(frozen=True)
class ProjectionParked(EventParked):
    """A projection could not handle an event, and has stopped there.

    Attributes:
        is_rebuild: whether it was a rebuild that stopped.
    """

    is_rebuild: bool = field(default=False, compare=False, repr=False)


@event("calliope.projection-skipped")
@dataclass(frozen=True)
class ProjectionSkipped(EventSkipped):
    """A projection continues without an event."""


@event("calliope.event-retried")
@dataclass(frozen=True)
class EventRetried:
    """The follower should try a parked event again.

    Attributes:
        position: the event's position.
    """

    position: int


@event("calliope.event-recovered")
@dataclass(frozen=True)
class EventRecovered:
    """A parked event was handled later.

    Attributes:
        position: the event's position.
    """

    position: int


@event("calliope.follower-started")
@dataclass(frozen=True)
class FollowerStarted:
    """A follower started at a position other than the first.

    Attributes:
        position: it handles the events after this position.
        history_before: it leaves out the replicated events from before this time, in microseconds since 1970 UTC,
            which its site had not received yet. A second record with 0 ends that.
    """

    position: int
    history_before: int = field(default=0, repr=False, kw_only=True)


FollowerEvent = EventParked | EventSkipped | EventRetried | EventRecovered | FollowerStarted
"""All events in the stream of a follower."""
