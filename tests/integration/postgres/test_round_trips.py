"""What a write costs, in round trips and statements."""

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import dataclass

import pytest

from calliope import Journal
from calliope.domain import Decider, Repository
from calliope.errors import AggregateClosedError, ExpectedVersionError
from calliope.retention.closed import set_closed
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.listener import PostgresListener
from calliope.stores.postgres.reading.marks import MARKS_WITH_COMMIT_MAX
from calliope.stores.postgres.writing.planning import USE_INDEXES
from calliope.stores.postgres.writing.relative import RELATIVE_ROWS_MAX
from calliope.stores.postgres.writing.streams import NEW_IN_A_ROW_MIN
from calliope.stores.postgres.writing.transactions import COMMITS_ALONE_MIN
from calliope.stores.rows.event_rows import ROW_EVENTS_MAX
from calliope.testing.requests import append_of
from tests.helpers.counting_proxy import CountingProxy, counting_proxy
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.postgres.statements import PATIENCE_SECONDS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def url(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """No listener runs, so each round trip belongs to a call of the test."""
    monkeypatch.setattr(PostgresListener, "_listen_until_closed", lambda _: None)
    return url_of_schema(postgres_url, new_schema())


@pytest.fixture
def proxy(url: str) -> Iterator[CountingProxy]:
    with counting_proxy(url) as proxy:
        yield proxy


@pytest.fixture
async def other(url: str) -> AsyncIterator[PostgresStore]:
    async with aclosing(await PostgresStore.open(url)) as opened:
        yield opened


@pytest.fixture
async def store(proxy: CountingProxy) -> AsyncIterator[PostgresStore]:
    async with aclosing(await PostgresStore.open(proxy.url)) as opened:
        await opened.append(append_of("a"))
        proxy.reset()
        yield opened


def statements(proxy: CountingProxy) -> list[int]:
    """Return the number of statements in each round trip since the last call, unless it only prepares one.

    A statement that only makes the planner's settings does not count. So 1 is "at once", and 2 a relative batch.
    """
    counts = [len(trip.removeprefix(f"{USE_INDEXES}; ").split("; ")) for trip in proxy.trips if trip]
    proxy.reset()
    return counts


async def test_a_lone_writer_takes_one_round_trip_for_known_new_and_old_streams(store, other, proxy):
    await other.append(append_of("old"))
    for _ in range(1 + COMMITS_ALONE_MIN):
        await store.append(append_of("a"))
    proxy.reset()
    for name in ("a", "new", "old", "new", "old", "a"):
        await store.append(append_of(name, tags=("red",)))
    await store.append(append_of("newer", expected_version=0))
    assert statements(proxy) == [1, 2, 2, 1, 1, 1, 1]


async def test_after_several_new_streams_the_next_is_taken_for_new_until_that_is_wrong(store, other, proxy):
    await other.append(append_of("old"))
    for _ in range(1 + COMMITS_ALONE_MIN):
        await store.append(append_of("a"))
    for number in range(NEW_IN_A_ROW_MIN):
        await store.append(append_of(f"new-{number}"))
    proxy.reset()
    replies = [await store.append(append_of(name)) for name in ("newer", "old", "newest")]
    assert [record.sequence_number for (record,) in replies] == [1, 2, 1]
    assert statements(proxy) == [1, 1, 2, 2]


async def test_a_write_takes_one_round_trip_although_another_process_writes(store, other, proxy):
    await other.append(append_of("a"))
    await store.append(append_of("a"))
    assert statements(proxy) == [1, 2]  # it took itself for alone
    for number, expected in enumerate([None, 6]):
        await other.append(append_of("a"))
        await store.append(append_of("a", expected_version=expected, event_id=f"id-{number}", tags=("red",)))
    await other.append(append_of("a"))
    with pytest.raises(ExpectedVersionError):
        await store.append(append_of("a", expected_version=7))
    await store.append(append_of("new"))
    assert statements(proxy) == [2, 2, 2, 2]


async def test_only_the_first_of_several_repeated_requests_waits_for_the_lock_twice(store, other, proxy):
    requests = [append_of("b", event_id=name) for name in "xyz"]
    replies = [await other.append(request) for request in requests]
    assert [await store.append(request) for request in requests] == replies
    assert sum("FOR UPDATE" in trip for trip in proxy.trips) == 4


@pytest.mark.parametrize(("rows", "trips"), [(1, [2]), (RELATIVE_ROWS_MAX + 1, [4, 2])])
@pytest.mark.parametrize(("events_of_other", "reads"), [(1, []), (MARKS_WITH_COMMIT_MAX + 1, [1])])
async def test_a_write_after_another_process_brings_the_marks(store, other, proxy, rows, trips, events_of_other, reads):
    for _ in range(2):
        proxy.reset()
        (*_, last) = await other.append(append_of("b", *[b"\x01"] * events_of_other, timestamp=7))
        await store.append(append_of("a", *[b"\x01"] * (rows * ROW_EVENTS_MAX)))
    assert statements(proxy) == [*trips, *reads]
    assert list(store._history._marks)[-2] == (last.position, last.sequence_number, 7)


@dataclass
class Added:
    count: int


@pytest.mark.parametrize(("state_type", "reads"), [(None, 1), (int, 2)])
async def test_the_page_of_a_new_aggregate_says_that_its_id_is_not_closed(proxy, monkeypatch, state_type, reads):
    monkeypatch.setattr("calliope.retention.removal_count.LOOK_SECONDS", PATIENCE_SECONDS)
    async with Journal.open(proxy.url) as journal:
        decider = Decider(0, lambda command, _: command, lambda total, added: total + added.count)
        counters = Repository(journal, decider, Added, state_type=state_type)
        for name in ("first", "second"):
            await counters.execute(name, Added(1))
        proxy.reset()
        await counters.execute("new", Added(1))
        assert statements(proxy) == [1] * (reads + 1)
        await set_closed(journal.store, "closed", 7, closed=True)
        with pytest.raises(AggregateClosedError):
            await counters.execute("closed", Added(1))
        await set_closed(journal.store, "closed", 8, closed=False)
        assert (await counters.execute("closed", Added(2))).state == 2
