"""A receptor for tests: it turns orders into bills."""

from dataclasses import dataclass, field
from typing import Any

from calliope import Journal, RecordedEvent
from calliope.domain import Decider, Rejection, Repository
from calliope.domain.processes.process import Send
from calliope.domain.receptors.receptor import Receptor
from calliope.flow import Backoff
from calliope.flow.clock import settle

CHECKPOINT = "calliope:receptor:billing/checkpoint"


@dataclass(frozen=True)
class Ordered:
    number: int
    customer: str = "ada"


@dataclass(frozen=True)
class Bill:
    number: int


@dataclass(frozen=True)
class Billed:
    number: int


@dataclass(frozen=True)
class Greet:
    customer: str


def decide(command: Bill, state: int) -> Billed:
    if command.number < 0:
        raise Rejection("no such order")
    return Billed(command.number)


ledger: Decider[int, Bill, Billed] = Decider(0, decide, lambda state, event: state + 1)


def bill(record: RecordedEvent[Ordered]) -> Send | None:
    return Send(Bill(record.data.number), to=f"ledger-{record.data.customer}") if record.data.number else None


@dataclass
class Office:
    """Receives commands and can be told to fail."""

    failures: list[Exception] = field(default_factory=list)
    taken: list[Any] = field(default_factory=list)
    ids: list[str] = field(default_factory=list)

    async def __call__(self, stream_id: str, command: Any, /, *, command_id: str) -> None:
        self.ids.append(command_id)
        if self.failures:
            raise self.failures.pop(0)
        self.taken.append(command)


def receptor(journal: Journal, react: Any = bill, **options: Any) -> Receptor[Ordered]:
    options = {"deliver": Repository(journal, ledger, Billed).execute, "backoff": Backoff(1, 1, jitter=0), **options}
    return Receptor(journal, "billing", react, events=Ordered, commands=Bill | Greet, **options)


async def order(journal: Journal, *events: Ordered) -> list[RecordedEvent[Ordered]]:
    reply = await journal.event_stream("orders", Ordered).persist(events)
    await rest()
    return list(reply.records)


async def rest() -> None:
    for _ in range(20):
        await settle()


async def billed(journal: Journal, customer: str = "ada") -> list[int]:
    return [event.number async for event in journal.event_stream(f"ledger-{customer}", Billed).query()]
