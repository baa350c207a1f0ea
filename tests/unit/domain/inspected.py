"""The events of orders and their processes, for the tests of what tools show."""

from dataclasses import dataclass
from datetime import UTC, datetime

from calliope.domain.processes.events import DeadlineSet, ProcessEvent
from calliope.domain.reacting.carried import Carried

MORNING = datetime(2030, 1, 1, 8, tzinfo=UTC)


@dataclass(frozen=True)
class Ordered:
    order: str


@dataclass(frozen=True)
class Paid:
    order: str


@dataclass(frozen=True)
class Overdue:
    order: str


@dataclass(frozen=True)
class Remind:
    order: str


async def persist(journal, stream_id, event, **more):
    return (await journal.event_stream(stream_id, Ordered | Paid).persist(event, **more)).records[-1]


DEADLINE = DeadlineSet("id", "payment", MORNING, Carried("Overdue", 1, {"order": "1"}))


async def record(journal, stream_id, *events):
    """Write to the stream of a process as the process manager "pay" does."""
    await journal.event_stream(stream_id, ProcessEvent).persist(list(events), metadata={"process": "pay"})
