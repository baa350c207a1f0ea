"""What the commits of other processes cost a process, in round trips."""

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing

import anyio
import pytest

from calliope import Journal, UntypedEvent
from calliope.stores.postgres import PostgresStore, listener
from calliope.stores.postgres.listener import FREQUENT_COMMITS, PostgresListener
from calliope.stores.postgres.reading import marks
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.record import Selection
from calliope.testing.requests import append_of
from tests.helpers.counting_proxy import CountingProxy, counting_proxy
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.waiting import until
from tests.integration.postgres.statements import PATIENCE_SECONDS

pytestmark = pytest.mark.anyio


class Rests:
    """The listeners' clock. It stands still, so a rest lasts until a reader waits or the test ends it."""

    def __init__(self) -> None:
        self.now = 0.0
        self.count = 0

    def monotonic(self) -> float:
        return self.now

    async def end(self, store: PostgresStore) -> None:
        """End the current rest, and return when the next one has begun."""
        count = self.count
        self.skip(store)
        await until(lambda: self.count > count and store._listener._is_resting)

    def skip(self, store: PostgresStore) -> None:
        self.now += listener.POLL_SECONDS
        store._listener._waking.send(listener._WAKE)


@pytest.fixture
def rests(monkeypatch: pytest.MonkeyPatch) -> Rests:
    rests, rest = Rests(), PostgresListener._rest

    def counted(self: PostgresListener, reader: PostgresReader) -> bool:
        rests.count += 1
        return rest(self, reader)

    monkeypatch.setattr(listener, "time", rests)
    monkeypatch.setattr(listener, "POLL_SECONDS", 10 * PATIENCE_SECONDS)
    monkeypatch.setattr(listener, "LOOK_SECONDS", 10 * PATIENCE_SECONDS)
    monkeypatch.setattr(PostgresListener, "_rest", counted)
    return rests


@pytest.fixture
def url(postgres_url: str) -> str:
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
async def store(rests: Rests, other: PostgresStore, proxy: CountingProxy) -> AsyncIterator[PostgresStore]:
    """A store whose listener has looked at one commit of another store, and rests now."""
    async with aclosing(await PostgresStore.open(proxy.url)) as opened:
        await until(lambda: "look" in trips(proxy))
        await other.append(append_of("a"))
        await until(lambda: opened._listener._is_resting and opened.tail.position == 1)
        proxy.reset()
        yield opened


def trips(proxy: CountingProxy) -> list[str]:
    """Name the round trips, without those in which psycopg only prepares a statement."""
    return ["look" if "SELECT version FROM replica" in trip else trip.split()[0] for trip in proxy.trips if trip]


async def stop_listening(store: PostgresStore, other: PostgresStore, rests: Rests, proxy: CountingProxy) -> None:
    """Commit often during each rest. A notification can arrive after the end of its rest, so one may not be enough."""
    with anyio.fail_after(PATIENCE_SECONDS):
        while "UNLISTEN" not in trips(proxy):
            for _ in range(3 * FREQUENT_COMMITS):
                await other.append(append_of("a"))
            await rests.end(store)
    proxy.reset()


async def follow(store: PostgresStore, other: PostgresStore) -> None:
    """Wait for a commit of the other store, and check that its record has reached the tail."""
    with anyio.fail_after(PATIENCE_SECONDS):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(store.tail.wait, "a")
            await until(lambda: store.tail.awaited)
            (record,) = await other.append(append_of("a"))
    assert store.tail.after(record.position - 1, Selection()) == [record]


async def test_a_commit_costs_one_round_trip_while_a_reader_waits(store, other, proxy):
    await follow(store, other)  # the listener reads the new type
    proxy.reset()
    for _ in range(20):
        await follow(store, other)
    assert trips(proxy) == ["look"] * 20


async def test_frequent_commits_cost_one_round_trip_for_each_rest_while_no_reader_waits(store, other, proxy, rests):
    await stop_listening(store, other, rests, proxy)
    for _ in range(3):
        for _ in range(10):
            await other.append(append_of("a"))
        await rests.end(store)
    assert trips(proxy) == ["look"] * 3
    await until(lambda: store.tail.position == other.tail.position)


async def test_the_listener_listens_again_when_the_commits_end(store, other, proxy, rests):
    await stop_listening(store, other, rests, proxy)
    await rests.end(store)
    assert trips(proxy) == ["look", "LISTEN", "look"]


@pytest.mark.parametrize("listens", [True, False])
async def test_a_reader_that_begins_to_wait_ends_the_rest(store, other, proxy, rests, listens):
    if not listens:
        await stop_listening(store, other, rests, proxy)
    (record,) = await other.append(append_of("a"))
    with anyio.fail_after(PATIENCE_SECONDS):
        await store.tail.wait("a")
    assert store.tail.after(record.position - 1, Selection()) == [record]
    await follow(store, other)


async def test_a_reader_of_the_log_ends_the_rest_and_needs_one_more_round_trip(url, store, proxy):
    async with Journal.open(url) as journal:
        await journal.replicated_event_stream("b", UntypedEvent, replica_id="oslo", follows="observed").persist(
            UntypedEvent("Seat", 1)
        )
    with anyio.fail_after(PATIENCE_SECONDS):
        await store.log_tail.wait(0)
    assert (len(store.log_tail.after(0)), store.tail.position) == (1, 2)
    assert trips(proxy) == ["look", "SELECT"]


@pytest.mark.parametrize("stream_id", ["a", None])
@pytest.mark.parametrize(("rows_with_page", "count"), [(1_024, 1), (2, 2)])
async def test_a_page_sees_and_marks_what_the_listener_has_not_read(
    store, other, proxy, monkeypatch, stream_id, rows_with_page, count
):
    def read():
        if stream_id is None:
            return store.read_all(Selection(), after=1, limit=10)
        return store.read_stream(stream_id, after=1, limit=10)

    await other.append(append_of("a"))
    await read()  # opens a connection
    monkeypatch.setattr(marks, "_ROWS_WITH_PAGE", rows_with_page)
    records = [(await other.append(append_of("a", timestamp=time)))[0] for time in (7, 8, 9)]
    proxy.reset()
    assert list((await read()).records)[1:] == records
    assert len(trips(proxy)) == count
    assert list(store._history._marks)[2:] == [(3, 3, 7), (4, 4, 8), (5, 5, 9)]


async def test_a_resting_listener_closes_at_once(store):
    await store.aclose()
    await until(lambda: not store._listener._thread.is_alive())


async def test_frequent_commits_of_its_own_process_stop_the_listener_too(rests, other, proxy):
    async with aclosing(await PostgresStore.open(proxy.url)) as store:
        await until(lambda: "look" in trips(proxy))
        await store.append(append_of("a"))
        await until(lambda: store._listener._is_resting)
        await stop_listening(store, store, rests, proxy)
        await follow(store, other)
