"""Journals in memory that tests can open again, with and without their archive, and interrupt at any write."""

from datetime import timedelta
from typing import Any

import anyio

from calliope import Journal, RecordedEvent, UntypedEvent
from calliope.domain import Projection
from calliope.stores.memory import MemoryStore
from tests.unit.domain.accounts import Deposited

DAY = timedelta(days=1)


class LastingStore(MemoryStore):
    def __init__(self, site: Site) -> None:
        super().__init__()
        self.site = site

    async def open(self) -> MemoryStore:
        return self

    async def aclose(self) -> None:
        pass

    async def append(self, request):
        await self.site.before_write("append")
        return await super().append(request)

    async def remove_events(self, stream_id, **options):
        await self.site.before_write("remove")
        return await super().remove_events(stream_id, **options)

    async def remove_replicated_events(self, stream_id, **options):
        await self.site.before_write("remove")
        return await super().remove_replicated_events(stream_id, **options)

    async def remove_event_entries(self, after, archived):
        await self.site.before_write("remove")
        await super().remove_event_entries(after, archived)

    async def delete_stream(self, stream_id, **options):
        await self.site.before_write("delete")
        return await super().delete_stream(stream_id, **options)


class Site:
    def __init__(self) -> None:
        self.store, self.archive = LastingStore(self), LastingStore(self)
        self.day = 0.0

    async def before_write(self, what: str) -> None:
        pass

    def now(self) -> int:
        return round((20_000 + self.day) * 86_400_000_000)

    def bare(self) -> Journal:
        return Journal(self.store.open, self.now)

    def whole(self) -> Journal:
        return Journal(self.store.open, self.now, open_archive=self.archive.open)


async def write(journal: Journal, stream_ids: Any, name: str = "Counted", **options: Any) -> list[RecordedEvent[Any]]:
    """Persist one event for each stream id."""
    return [
        (await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent(name, n), **options)).records[0]
        for n, stream_id in enumerate(stream_ids)
    ]


async def read(journal: Journal, after: int = 0, **options: Any) -> list[RecordedEvent[Any]]:
    records = await journal.records(after, event_type=UntypedEvent, **options).run_collect()
    return [record for record in records if not record.stream_id.startswith("calliope:")]


async def numbers(journal: Journal, stream_id: str) -> list[int]:
    """Return the numbers of the events that can still be read."""
    records = await journal.event_stream(stream_id, UntypedEvent).records(skip_removed=True).run_collect()
    return [record.sequence_number for record in records]


async def stored(journal, name, count=1):
    """Wait until the journal has a number of events of a type."""
    with anyio.fail_after(120):
        await journal.live_records(types=f"calliope.{name}", skip_removed=True).take(count).run_collect()


def amounts_in(journal, target, **options):
    projection = Projection("amounts", journal, target, **options)
    projection.on(Deposited)(lambda record, view: view.append(record.data.amount))
    return projection
