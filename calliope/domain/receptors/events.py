"""The events about commands that a receptor could not deliver. Its own stream is `calliope:receptor:<name>`."""

from dataclasses import dataclass

from calliope.domain.reacting.carried import Carried
from calliope.event import event


@event("calliope.receptor.rejected")
@dataclass(frozen=True)
class ReceptorRejected:
    """A command was rejected. This counts as an answer.

    Attributes:
        cause_id: the id of the event that caused it.
        command_id: the command's id.
        to: the stream id of the aggregate.
        command: the command.
        reasons: the reasons.
    """

    cause_id: str
    command_id: str
    to: str
    command: Carried
    reasons: tuple[str, ...]


@event("calliope.receptor.parked")
@dataclass(frozen=True)
class ReceptorParked:
    """A command failed at every attempt, or is held behind one that did. The receptor continued without it.

    Attributes:
        cause_id: the id of the event that caused it.
        command_id: the command's id.
        to: the stream id of the aggregate.
        command: the command.
        error: the last error.
    """

    cause_id: str
    command_id: str
    to: str
    command: Carried
    error: str


@event("calliope.receptor.retried")
@dataclass(frozen=True)
class ReceptorRetried:
    """A parked command was delivered or rejected later.

    Attributes:
        command_id: the command's id.
    """

    command_id: str


ReceptorEvent = ReceptorRejected | ReceptorParked | ReceptorRetried
