"""A process that holds the personal data of the people in `people.py`."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any

from calliope.domain import Effect, Process, Send, SetDeadline
from calliope.personal import Personal
from tests.unit.personal.people import Registered


@dataclass(frozen=True)
class Welcome:
    customer_id: str
    address: Annotated[str, Personal("customer_id")]


@dataclass(frozen=True)
class Reminded:
    customer_id: str
    address: Annotated[str, Personal("customer_id")]


def react(state: tuple[str, ...], event: Registered | Reminded) -> list[Effect]:
    if isinstance(event, Registered):
        return [
            Send(Welcome(event.customer_id, event.email), to="mails"),
            SetDeadline("reminder", Reminded(event.customer_id, event.email), after=timedelta(minutes=5)),
        ]
    return [Send(Welcome(event.customer_id, f"{state} {event.address}"), to="mails")]


def evolve(state: tuple[str, ...], event: Registered | Reminded) -> tuple[str, ...]:
    return (*state, event.email) if isinstance(event, Registered) else state


WELCOMING: Process[tuple[str, ...], Any] = Process((), lambda record: record.data.customer_id, react, evolve)
