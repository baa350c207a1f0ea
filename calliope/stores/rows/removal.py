"""Decides how far a removal goes, for SQLite and PostgreSQL. Each store deletes the rows in steps of its own."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from calliope.errors import StreamKindError
from calliope.limits import POSITION_MAX, checked_number
from calliope.stores.record import StreamKind


class FoundStream(NamedTuple):
    """A stream at the start of a step.

    Attributes:
        kind: its kind.
        version: the sequence number of its last event.
        position: the position of that event.
        head: the highest position in the journal.
    """

    kind: StreamKind
    version: int
    position: int
    head: int


class Removal(NamedTuple):
    """A request for the next step of a removal.

    Attributes:
        stream_id: the stream.
        through: the sequence number of the last event to remove; None deletes the whole stream.
        last_position: a stream with an event after this position is not deleted.
        kind: the kind that the stream must have.
    """

    stream_id: str
    through: int | None
    last_position: int = POSITION_MAX
    kind: StreamKind = "plain"

    @classmethod
    def of_events(cls, stream_id: str, through: int, kind: StreamKind = "plain") -> Removal:
        """Return the request for `remove_events`; raise `TypeError` or `ValueError` for an invalid number."""
        return cls(stream_id, checked_number("through", through), kind=kind)

    @classmethod
    def of_stream(cls, stream_id: str, last_position: int) -> Removal:
        """Return the request for `delete_stream`; raise `TypeError` or `ValueError` for an invalid position."""
        return cls(stream_id, None, checked_number("last_position", last_position))

    def goal_in(self, stream: FoundStream) -> int | None:
        """Return the sequence number of the last event that may go, or None if the stream must not be deleted.

        Raises:
            StreamKindError: the stream has the other kind.
        """
        if stream.kind != self.kind:
            raise StreamKindError(self.stream_id, self.kind, stream.kind)
        if self.through is not None:
            return min(self.through, stream.version - 1)  # the last event shows the stream's version
        # The newest event of the journal stays, because it shows which positions are used.
        return stream.version if stream.position <= min(self.last_position, stream.head - 1) else None


class Progress(NamedTuple):
    """The result of a step.

    Attributes:
        through: the sequence number of the stream's last removed event; None if the stream does not exist now.
        is_finished: whether another step would remove nothing.
    """

    through: int | None
    is_finished: bool = True


async def removed_in_steps(removal: Removal, take_step: Callable[[Removal], Awaitable[Progress]]) -> int | None:
    """Take steps until a removal is finished; return `Progress.through` of the last step."""
    while not (progress := await take_step(removal)).is_finished:
        pass
    return progress.through
