"""What a write costs, in round trips and statements."""

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing

import pytest

from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.listener import PostgresListener
from calliope.stores.postgres.writing.transactions import MARKS_WITH_COMMIT_MAX
from calliope.testing.requests import append_of
from tests.helpers.counting_proxy import CountingProxy, counting_proxy
from tests.helpers.postgres import new_schema, url_of_schema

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
    """Return the number of statements in each round trip since the last call, unless it only prepares one."""
    counts = [len(trip.split("; ")) for trip in proxy.trips if trip]
    proxy.reset()
    return counts


async def test_a_new_stream_takes_one_statement_without_an_expected_version(store, proxy):
    for name in "bcd":
        await store.append(append_of(name, event_id=name, tags=("red",)))
    assert statements(proxy) == [1, 1, 1]


@pytest.mark.parametrize(("events_of_other", "reads"), [(1, []), (MARKS_WITH_COMMIT_MAX + 1, [1])])
async def test_a_write_after_another_process_brings_the_marks(store, other, proxy, events_of_other, reads):
    for _ in range(2):
        proxy.reset()
        (*_, last) = await other.append(append_of("b", *[b"\x01"] * events_of_other, timestamp=7))
        await store.append(append_of("a"))
    assert statements(proxy) == [4, 2, *reads]
    assert list(store._history._marks)[-2] == (last.position, last.sequence_number, 7)
