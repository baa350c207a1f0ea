"""A journal with everything that refers to positions, and a check that another journal continues it."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest

from calliope import EventsRemovedError, Journal, UntypedEvent
from calliope.domain import AtLeastOnce, JournalOffsets, ParkedEvents, Projection, ProjectionParkedError
from calliope.testing.everything import everything
from calliope.testing.removal_contract import LEFT

NOTED = UntypedEvent("Noted", 1)


@dataclass
class Bought:
    item: str


async def mails(journal: Journal, name: str = "mails") -> list[str]:
    """Return the mails that a projection sends now."""
    sent: list[str] = []
    projection = Projection(name, journal, AtLeastOnce(sent, JournalOffsets(journal)), attempts=1)

    @projection.on(Bought)
    def send(record: Any, outbox: list[str]) -> None:
        if record.data.item == "bad":
            raise ValueError("no such item")
        outbox.append(record.data.item)

    await projection.catch_up()
    return sent


async def buy(journal: Journal, *items: str) -> None:
    for item in items:
        await journal.event_stream(f"order-{item}", Bought).persist(Bought(item), event_id=item)


async def fill(url: str, archive: str) -> None:
    async with Journal.open(url, archive=archive) as journal:
        for stream_id in ("visit", "sensor", "old", "sensor", "sensor", "visit"):
            await journal.event_stream(stream_id, UntypedEvent).persist([NOTED, NOTED], tags="red")
        await buy(journal, "tea", "bad", "milk")
        with suppress(ProjectionParkedError):
            await mails(journal)
        await ParkedEvents(journal).skip((await ParkedEvents(journal).all())[0])
        await journal.delete_stream("visit")
        await journal.archive(stream_id="sensor")
        await journal.archive(stream_id="old", whole_streams=True)
        assert (await mails(journal))[-1] == "milk"


async def contents(url: str, archive: str) -> list[object]:
    async with Journal.open(url, archive=archive, read_only=True) as journal:
        records = await journal.records(event_type=UntypedEvent).run_collect()
        return [journal.id, await everything(journal.store, LEFT), [(each.id, each.position) for each in records]]


async def check_continues(url: str, archive: str) -> None:
    """Check that a journal behaves like the one that `fill` wrote."""
    async with Journal.open(url) as bare:
        with pytest.raises(EventsRemovedError):
            await bare.records(event_type=UntypedEvent).run_collect()
        assert await bare.reader.is_closed("old")
    async with Journal.open(url, archive=archive) as journal:
        await buy(journal, "tea", "rice")  # the first is a repeated request
        assert await mails(journal) == ["rice"]
        await journal.snapshots.delete_snapshots("calliope:projection:mails")
        assert await mails(journal) == ["tea", "milk", "rice"]  # the skip still applies to the bad order
        sensor = journal.event_stream("sensor", UntypedEvent)
        for _ in range(3):
            await sensor.persist(NOTED, tags="red")
        before = await journal.records(tags="red", event_type=UntypedEvent).run_collect()
        assert (await journal.archive(stream_id="sensor")).events == 4
        assert await journal.records(tags="red", event_type=UntypedEvent).run_collect() == before
        assert [record.sequence_number async for record in sensor.records()] == list(range(1, 10))
