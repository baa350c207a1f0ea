"""The errors of projections.

CalliopeError
└── ProjectionError
    ├── ProjectionParkedError     an event could not be handled: repair the handler and retry, or skip the event
    ├── ProjectionStoppedError    the projection was stopped before it reached the awaited position
    ├── ProjectionTimeoutError    the projection did not reach the position in time, but may do so later
    ├── ProjectionOrderError      the view has concurrent events in the wrong order, and cannot be repaired
    ├── ProjectionOutdatedError   newer code has built the view, so this worker must not write to it
    ├── ForeignViewError          the view belongs to another journal, or includes more than this one contains
    └── OffsetMovedError          another process runs the same projection with the same view
"""

from calliope.domain.reacting.leader_election import TurnLostError
from calliope.domain.reacting.parked import Parked
from calliope.errors import CalliopeError

ALREADY_RUNNING = "is already running; to wait for it, use `await projection.wait_for(await journal.head())`"


class ProjectionError(CalliopeError):
    """A projection did not reach the expected position.

    Attributes:
        name: the projection.
    """

    def __init__(self, name: str, message: str) -> None:
        self.name = name
        super().__init__(f"projection {name!r} {message}")


class ProjectionParkedError(ProjectionError):
    """A projection has stopped at an event that it could not handle. The view includes the events before it.

    Attributes:
        position: the event's position in the journal.
        error: the text of the error.
    """

    def __init__(self, name: str, position: int, error: str) -> None:
        self.position = position
        self.error = error
        super().__init__(
            name, f"is parked at position {position}: {error}; call retry({position}) or skip({position}) to continue"
        )

    @classmethod
    def at(cls, name: str, parked: Parked) -> ProjectionParkedError:
        """Return the error for a parked projection; raise it from `parked.cause`."""
        return cls(name, parked.position, parked.error)


class ProjectionStoppedError(ProjectionError):
    """A projection was stopped before it reached a position. When it is started again, it continues from there."""

    def __init__(self, name: str, wanted: int, seen: int) -> None:
        self.wanted = wanted
        self.seen = seen
        goal = wanted if seen < wanted else "its view was in the agreed order"
        super().__init__(name, f"was stopped at position {seen}, before {goal}")


class ProjectionTimeoutError(ProjectionError, TimeoutError):
    """A projection did not reach a position in time; it continues."""

    def __init__(self, name: str, wanted: int, seen: int, seconds: float) -> None:
        self.wanted = wanted
        self.seen = seen
        self.seconds = seconds
        goal = f"reach position {wanted}" if seen < wanted else "confirm that its view is in the agreed order"
        super().__init__(name, f"did not {goal} within {seconds} seconds; it is at {seen}")


class ProjectionOrderError(ProjectionError):
    """A view has handled concurrent events in the order of their arrival, and the agreed order cannot be restored.

    The view stays in use and gets new events, but it may differ from the views of other replicas.
    """

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(name, f"has concurrent events in the wrong order, so its view may be wrong: {reason}")


class OffsetMovedError(ProjectionError):
    """The offset of a view has changed since this projection set it; nothing of the batch was written.

    Attributes:
        lineage: what was saved with the actual offset, if the target tells that.
    """

    def __init__(self, name: str, expected: int, actual: int, lineage: str | None = None) -> None:
        self.lineage = lineage
        self.expected = expected
        self.actual = actual
        moved = f"left its offset at {expected}, but it is now {actual}: another process runs it too"
        if actual < expected:
            moved = (
                f"finds that its view has gone back from position {expected} to {actual}, as after a restore, and"
                " handles these events again. Queries lack them until then: repeat those since the restore"
            )
        super().__init__(name, moved if actual != expected else f"finds that its view at {actual} was rebuilt")


class ProjectionOutdatedError(ProjectionError):
    """Newer code has built the view; nothing was written. A running projection is fenced off instead.

    Attributes:
        version: the version of this projection.
        view_version: the version that has built the view. If both are equal, the definitions of the tables differ.
    """

    def __init__(self, name: str, version: int, view_version: int) -> None:
        self.version = version
        self.view_version = view_version
        if view_version > version:
            reason, remedy = f"version {view_version} has built its view", f"give it version={view_version + 1}"
        else:
            reason, remedy = "its view was rebuilt with other definitions", "call rebuild() or raise its version"
        super().__init__(
            name, f"of version {version} is fenced off, because {reason}; to use this code again, {remedy}"
        )


class ForeignViewError(ProjectionError):
    """A view includes events that this journal lacks, and cannot be rebuilt automatically; nothing was changed.

    The journal was deleted or restored from a backup, or its URL was changed.
    """


RESTARTS = (OffsetMovedError, ProjectionOutdatedError, TurnLostError)
"""The errors which say that another worker has changed the view. They are never the fault of an event."""
