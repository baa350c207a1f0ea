"""The model of a club's journal: a list of events and a set of forgotten people."""

from dataclasses import dataclass, field
from typing import Annotated

from calliope import event
from calliope.personal import Personal


@event("club-joined", tags="member:{member}")
@dataclass(frozen=True)
class Joined:
    number: int
    is_bad: bool
    member: str
    email: Annotated[str, Personal("member")]


@event("club-visited")
@dataclass(frozen=True)
class Visited:
    number: int
    is_bad: bool


@event("club-reminder-due")
@dataclass(frozen=True)
class ReminderDue:
    stream_id: str


MARKER = "@example.org"
"""The end of every address."""

Happened = Joined | Visited
"""Each event of a story has its own number. Handlers fail at a bad event, unless they are repaired."""

Line = tuple[int, str]
"""The number of an event, and its email address or ""."""


def line_of(happened: Happened) -> Line:
    return happened.number, getattr(happened, "email", "")


@dataclass
class Fact:
    """An event of the model.

    Attributes:
        is_readable: False if it was deleted. Views may keep its row until they are rebuilt.
        is_in_aggregate: False if its whole stream was deleted or archived.
    """

    stream_id: str
    event: Happened
    position: int
    is_readable: bool = True
    is_in_aggregate: bool = True

    @property
    def number(self) -> int:
        return self.event.number


@dataclass
class History:
    """What a backup saves, and a restore brings back.

    Attributes:
        skipped: the names of projections, each with the number of an event.
        mailed: the numbers of the events whose mail was sent.
        may_repeat: the number of the mail that was in progress at a kill.
        letters: the streams and numbers of the events that the projection in partitions has handled.
        doubtful: the numbers of the letters that may have been in progress at a kill.
    """

    facts: list[Fact] = field(default_factory=list)
    closed: set[str] = field(default_factory=set)
    skipped: set[tuple[str, int]] = field(default_factory=set)
    mailed: list[int] = field(default_factory=list)
    may_repeat: int | None = None
    letters: list[tuple[str, int]] = field(default_factory=list)
    doubtful: set[int] = field(default_factory=set)

    def of_aggregate(self, stream_id: str) -> list[Fact]:
        return [fact for fact in self.facts if fact.stream_id == stream_id and fact.is_in_aggregate]

    def of_member(self, member: str) -> list[Fact]:
        return [fact for fact in self.facts if fact.is_readable and getattr(fact.event, "member", None) == member]

    def due(self, name: str) -> list[Fact]:
        """Return the events that a projection must handle."""
        return [
            fact
            for fact in self.facts
            if fact.is_readable
            and (name, fact.number) not in self.skipped
            and (name != "contacts" or isinstance(fact.event, Joined))
        ]


class People:
    """A member who returns after `forget` has a new address, so an address stands for a person."""

    def __init__(self) -> None:
        self.forgotten: set[str] = set()

    def addresses_of(self, member: str) -> list[str]:
        """Return all addresses that a member has had; the last one is not forgotten."""
        former = sorted(address for address in self.forgotten if address.startswith(f"{member}."))
        return [*former, f"{member}.{len(former)}{MARKER}"]

    def forget(self, member: str) -> None:
        self.forgotten.add(self.addresses_of(member)[-1])

    def lines(self, facts: list[Fact]) -> list[Line]:
        """Return what a reader gets of some events."""
        lines = [line_of(fact.event) for fact in facts]
        return [(number, "" if email in self.forgotten else email) for number, email in lines]
