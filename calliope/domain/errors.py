"""The errors of commands, partitions and outboxes, in addition to the rejections that the domain defines.

CalliopeError
├── ExpectedVersionError     the aggregate has another version: load it again, then decide again
├── ConflictError            other writers were faster at every attempt: try again later
├── CommandExpiredError      the deadline has passed
├── EvolveError              `evolve` failed for events that are stored: correct it
├── StateChangedError        `decide` changed its state, or `evolve` a constant: correct it
├── CommandIdsError          a receptor or process manager needs `unique_ids`, because it has run with other ids
├── HomeError                this replica is not the home, or is behind; or two journals have acted as the home
├── OutboxError              an outbox cannot be used, or has a parked row
└── PartitionsError          a projection or receptor has run with another number of partitions
"""

from datetime import datetime

from calliope.errors import CalliopeError


class ConflictError(CalliopeError):
    """Every attempt ended in an optimistic concurrency conflict; nothing of the command was stored.

    Attributes:
        stream_id: the aggregate's stream.
        attempts: the number of attempts.
    """

    def __init__(self, stream_id: str, attempts: int) -> None:
        self.stream_id = stream_id
        self.attempts = attempts
        super().__init__(
            f"the command was decided {attempts} times, and each time another writer had changed stream"
            f" {stream_id!r}, or what the decision reads, first; nothing was stored"
        )


class CommandExpiredError(CalliopeError):
    """The deadline passed before the command was executed; nothing of it was stored.

    Attributes:
        stream_id: the aggregate's stream.
        deadline: the deadline.
    """

    def __init__(self, stream_id: str, deadline: datetime) -> None:
        self.stream_id = stream_id
        self.deadline = deadline
        super().__init__(f"the command for stream {stream_id!r} expired at {deadline.isoformat()}; nothing was stored")


class EvolveError(CalliopeError):
    """The events of a command are stored, but `evolve` or a conflict policy failed. Its own error is the `__cause__`.

    Attributes:
        stream_id: the stream of the aggregate.
    """

    def __init__(self, stream_id: str, error: Exception) -> None:
        self.stream_id = stream_id
        super().__init__(
            f"the command was executed and its events are stored in stream {stream_id!r}, but evolve failed:"
            f" {error!r}; correct evolve so that it accepts every stored event"
        )


class StateChangedError(CalliopeError):
    """`decide`, `react` or a conflict policy changed its state, or `evolve` changed an object that states share."""


class CommandIdsError(CalliopeError):
    """`unique_ids` is missing or has changed, so commands could be repeated under new ids; nothing was sent."""


class HomeError(CalliopeError):
    """This replica is not the home, or has not caught up; or two journals have acted as the home.

    Attributes:
        home: the replica to which the call must go instead; empty if the cause is another one.
    """

    def __init__(self, message: str, home: str = "") -> None:
        self.home = home
        super().__init__(message)


class PartitionsError(CalliopeError):
    """A projection or receptor has another number of partitions in the journal, or that number cannot change now."""


class UnsavedSnapshotWarning(UserWarning):
    """A snapshot could not be saved. No data is lost, but loading takes longer."""


class SharedStateWarning(UserWarning):
    """A part of a state is shared with other states or with callers. The message says what to do."""


class OutboxError(CalliopeError):
    """An outbox cannot be used as it was asked to, or has a parked row. The message says what to do."""
