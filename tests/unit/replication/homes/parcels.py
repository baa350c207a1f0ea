"""A saga that sends a parcel back unless it is collected in time, on the virtual clock of its cluster."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta

from calliope.domain import Complete, Process, ProcessManager, Send, SetDeadline

KEPT = 60
"""The seconds until the reminder, and from then until the return."""


@dataclass(frozen=True)
class Deposited:
    parcel: str


@dataclass(frozen=True)
class Collected:
    parcel: str


@dataclass(frozen=True)
class Waiting:
    parcel: str


@dataclass(frozen=True)
class Overdue:
    parcel: str


@dataclass(frozen=True)
class Text:
    what: str


def react(state, event):
    match event:
        case Deposited(parcel):
            return SetDeadline("keep", Waiting(parcel), after=timedelta(seconds=KEPT))
        case Waiting(parcel):
            return [
                Send(Text("remind"), to=parcel),
                SetDeadline("keep", Overdue(parcel), after=timedelta(seconds=KEPT)),
            ]
    return [Send(Text("thank" if isinstance(event, Collected) else "return"), to=event.parcel), Complete()]


class Texts:
    """Receives the commands of all homes, each id once."""

    def __init__(self) -> None:
        self._taken: dict[str, tuple[str, str]] = {}

    async def deliver(self, to: str, text: Text, *, command_id: str) -> None:
        self._taken.setdefault(command_id, (to, text.what))

    def of(self, parcel: str) -> list[str]:
        return [what for to, what in self._taken.values() if to == parcel]


def pickup(journal, texts: Texts, home: str = "berlin", react=react, **options) -> ProcessManager:
    process = Process(None, lambda record: record.data.parcel, react)
    events = Deposited | Collected | Waiting | Overdue
    return ProcessManager(
        journal, "pickup", process, events=events, commands=Text, deliver=texts.deliver, home=home, **options
    )


async def record(node, *events) -> None:
    name = node.replica_id
    stream = node.journal.replicated_event_stream(name, Deposited | Collected, replica_id=name, follows="journal")
    await stream.persist(events)
    await asyncio.sleep(1)
