"""The events in a process's own stream: what it received and what it decided."""

from dataclasses import dataclass
from datetime import datetime

from calliope.domain.reacting.carried import Carried
from calliope.event import event


@event("calliope.process.event-received")
@dataclass(frozen=True, slots=True)
class EventReceived:
    """The process received an event. Its decisions follow in the same commit.

    Attributes:
        cause_id: the id of the record that contained the event.
        position: the position of that record; a process receives events in this order. A replayed deadline has the
            position of the event before it, because its own record follows the events that it must precede.
        event: the event.
        deadline_id: the deadline that caused the event, if one did.
    """

    cause_id: str
    position: int
    event: Carried
    deadline_id: str | None = None


@event("calliope.process.command-decided")
@dataclass(frozen=True, slots=True)
class CommandDecided:
    """The process wants to send a command.

    Attributes:
        command_id: derived from the process, the cause and the command's place among the effects.
        to: the stream id of the aggregate.
        command: the command.
    """

    command_id: str
    to: str
    command: Carried


@event("calliope.process.deadline-set")
@dataclass(frozen=True, slots=True)
class DeadlineSet:
    """The process wants to receive an event at a certain time.

    Attributes:
        deadline_id: derived like a command id.
        name: identifies the deadline within the process.
        due: the time.
        event: the event that the process then receives.
    """

    deadline_id: str
    name: str
    due: datetime
    event: Carried


@event("calliope.process.deadline-cancelled")
@dataclass(frozen=True, slots=True)
class DeadlineCancelled:
    """The process cancelled a deadline."""

    name: str


@event("calliope.process.deadline-reached")
@dataclass(frozen=True, slots=True)
class DeadlineReached:
    """A deadline was reached. The process receives its event after everything before this record.

    Attributes:
        deadline_id: the deadline.
        due: the time of the deadline; this record may be written later.
    """

    deadline_id: str
    due: datetime


@event("calliope.process.completed")
@dataclass(frozen=True, slots=True)
class ProcessCompleted:
    """The process has ended."""


@event("calliope.process.command-delivered")
@dataclass(frozen=True, slots=True)
class CommandDelivered:
    """A command was executed."""

    command_id: str


@event("calliope.process.command-rejected")
@dataclass(frozen=True, slots=True)
class CommandRejected:
    """A command was rejected, which counts as an answer.

    Attributes:
        command_id: the command's id.
        to: the stream id of the aggregate.
        command: the command.
        reasons: the reasons of the rejection.
    """

    command_id: str
    to: str
    command: Carried
    reasons: tuple[str, ...]


@event("calliope.process.command-parked")
@dataclass(frozen=True, slots=True)
class CommandParked:
    """A command failed in all attempts. It waits, together with the commands after it, until it is retried or skipped.

    Attributes:
        command_id: the command's id.
        error: the last error.
    """

    command_id: str
    error: str


@event("calliope.process.command-retried")
@dataclass(frozen=True, slots=True)
class CommandRetried:
    """A command is delivered again: a user has retried it, or a worker has taken it over from a lost one."""

    command_id: str


@event("calliope.process.command-skipped")
@dataclass(frozen=True, slots=True)
class CommandSkipped:
    """A parked command was skipped; the commands after it are delivered."""

    command_id: str


ProcessEvent = (
    EventReceived
    | CommandDecided
    | DeadlineSet
    | DeadlineCancelled
    | DeadlineReached
    | ProcessCompleted
    | CommandDelivered
    | CommandRejected
    | CommandParked
    | CommandRetried
    | CommandSkipped
)
