"""Old and new code on one journal, where the old code does not know some events."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import anyio
import pytest

from calliope import Journal, UnknownEvent, UntypedEvent
from calliope.domain import Decider, InMemory, Projection
from calliope.personal import Personal
from calliope.retention.snapshots.stream import newest_snapshots
from tests.unit.calliope.replicas import opened_journals

SAMPLE = Path(__file__).parents[2] / "data/stored/unknown-events-1.json"


@dataclass
class Noted:
    number: int


@dataclass
class Locked:
    pass


@dataclass
class Signed:
    person: str
    name: Annotated[str, Personal("person")]


LOCKED = UnknownEvent("Locked", 1)
OLD, NEW = Noted | UnknownEvent, Noted | Locked | UnknownEvent
NOTES = Decider([], lambda command, _: command, lambda notes, one: [*notes, repr(one)])
WITH_SNAPSHOTS = {"state_type": list[str], "snapshot_every": 2}


@pytest.fixture(params=["memory", "sqlite"])
async def two(request: pytest.FixtureRequest, tmp_path: Path, anyio_backend: str) -> AsyncIterator[list[Journal]]:
    async with opened_journals(request.param, tmp_path, "ab") as journals:
        yield journals


async def write(journal: Journal, *events: Any, stream_id: str = "x", name: str = "new") -> None:
    event_type = UntypedEvent if isinstance(events[0], UntypedEvent) else Noted | Locked | Signed
    await journal.replicated_event_stream(stream_id, event_type, replica_id=name, follows="observed").persist(events)


def listing(journal: Journal, target: InMemory[Any], *classes: type, **settings: Any) -> Projection[Any]:
    projection = Projection("list", journal, target, **settings)
    for each in classes:
        projection.on(each)(lambda record, view: view.setdefault(record.stream_id, []).append(record.data))
    return projection


async def snapshot_count(journal: Journal) -> int:
    return len([each async for each in newest_snapshots(journal.store, "x", 100)])


async def check_selection(journal: Journal) -> None:
    chosen = {"types": OLD, "event_type": OLD}
    plain = journal.event_stream("plain", Noted | Locked)
    await journal.event_stream("deleted", Locked).persist([Locked(), Locked()])
    await journal.delete_events(stream_id="deleted")
    await plain.persist([Noted(1), *[Locked()] * 300])
    await write(journal, UntypedEvent("calliope.own", {}), UntypedEvent("Locked", {}))
    expected = [Noted(1), LOCKED]
    assert [record.data async for record in journal.records(**chosen)] == expected
    assert [record.data async for record in journal.newest_records(**chosen)] == expected[::-1]
    live = []
    with anyio.fail_after(60):
        async for record in journal.live_records(**chosen).take(3):
            live.append(record.data)
            if len(live) == 2:
                await plain.persist(Locked())
                await write(journal, Locked())
    assert live == [*expected, LOCKED]
