"""Queries across streams by time and from the newest event backwards, also on a store that only reads forwards."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime

import pytest

from calliope import Journal
from calliope.stores.memory import MemoryStore
from calliope.stores.read_only import ReadOnlyStore

pytestmark = pytest.mark.anyio

SECONDS = [n * 7 % 40 for n in range(40)]


@dataclass(frozen=True)
class Measured:
    second: int


class ForwardStore(MemoryStore):
    """A user's store, written before selections had times."""

    read_backwards = None

    async def read_all(self, selection, *, after, limit):
        return await super().read_all(replace(selection, since=None, before=None), after=after, limit=limit)


def at(second):
    return datetime.fromtimestamp(second, UTC)


async def seconds_of(source):
    return [record.data.second for record in await source.run_collect()]


@pytest.fixture(params=[MemoryStore, ForwardStore])
async def journal(request, anyio_backend):
    async def open_store():
        return request.param()

    times = iter(SECONDS)
    async with Journal(open_store, lambda: next(times) * 1_000_000) as journal:
        assert await seconds_of(journal.newest_records()) == []
        for second in SECONDS:
            await journal.event_stream(f"sensor-{second % 2}", Measured).persist(Measured(second), tags=f"t{second}")
        yield journal


async def test_the_newest_records_come_first(journal):
    assert await seconds_of(journal.newest_records()) == SECONDS[::-1]
    assert await seconds_of(journal.newest_records(prefix="sensor-1")) == SECONDS[::-2]
    assert await seconds_of(journal.newest_records(tags="t7")) == [7]
    assert await seconds_of(journal.newest_records(types=Measured).take(1)) == SECONDS[-1:]
    assert await seconds_of(journal.newest_records(types="Unknown")) == []
    for until in (0, 1, 17, 99):
        assert await seconds_of(journal.newest_records(until=until)) == SECONDS[:until][::-1]


async def test_records_are_found_by_time_although_their_times_are_not_in_order(journal):
    expected = [second for second in SECONDS if 10 <= second < 15]
    assert await seconds_of(journal.records(since=at(10), before=at(15))) == expected
    assert await seconds_of(journal.newest_records(since=at(10), before=at(15))) == expected[::-1]


async def test_a_time_needs_a_time_zone(journal):
    with pytest.raises(ValueError, match="since must have a time zone"):
        journal.records(since=datetime(2030, 1, 1))
    with pytest.raises(TypeError, match="before must be a datetime, not 17"):
        journal.newest_records(before=17)


async def test_a_read_only_journal_searches_backwards_as_its_store_does(journal):
    store = ReadOnlyStore(journal.store, "sensors.db")
    assert store.can_search == journal.store.can_search

    async def open_store():
        return store

    async with Journal(open_store) as reading:
        assert await seconds_of(reading.newest_records(before=at(3), event_type=Measured)) == [
            each for each in SECONDS[::-1] if each < 3
        ]
