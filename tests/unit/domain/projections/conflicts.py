"""Views of replicated streams whose events arrive in another order than the agreed one."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import count
from typing import Any

import pytest

from calliope import Journal, RecordedEvent, event
from calliope.domain import InMemory, Projection

Bookings = list[tuple[str, int]]


class NotRebuilt:
    """A target that forwards to another one, but cannot be rebuilt."""

    def __init__(self, target: InMemory[Bookings]) -> None:
        self.offset, self.lineage, self.transaction = target.offset, target.lineage, target.transaction


@event("replays-test-noted")
@dataclass(frozen=True)
class Noted:
    number: int


@pytest.fixture
async def journal(anyio_backend: str) -> AsyncIterator[Journal]:
    async with Journal.open("memory://", clock=count(1_700_000_000_000_000).__next__) as opened:
        yield opened


async def conflict(journal: Journal, stream_id: str = "x") -> int:
    """Store 1, 3, 2, whose agreed order is 1, 2, 3. Return the last position."""
    for writer, numbers in (("ana", [1, 3]), ("ben", [2])):
        stream = journal.replicated_event_stream(stream_id, Noted, replica_id=writer, follows="observed")
        reply = await stream.persist([Noted(number) for number in numbers])
    return reply.position


class Listing:
    """A projection of the numbers in each stream. Its handler fails for the calls whose numbers are in `failing`."""

    def __init__(self, journal: Journal, target: Any = None, *, replays: bool = True, **settings: Any) -> None:
        self.target = target or InMemory(dict)
        self.handled: list[int] = []
        self.failing: Any = ()
        self.projection = Projection("list", journal, self.target, **{"attempts": 1} | settings)
        self.projection.on(Noted)(self.noted)
        if replays:
            self.projection.on_replay(lambda stream_id, view: view.pop(stream_id, None), is_exact=True)

    def noted(self, record: RecordedEvent[Noted], view: dict[str, list[int]]) -> Any:
        self.handled.append(record.data.number)
        if len(self.handled) in self.failing:
            raise RuntimeError("the handler is broken")
        view.setdefault(record.stream_id, []).append(record.data.number)
