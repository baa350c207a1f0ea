"""Live readers after a server has lost its last commits, in every order in which a process can learn of that."""

import time
from collections.abc import AsyncIterator
from contextlib import aclosing

import anyio
import pytest

from calliope import Journal, Query, UntypedEvent
from calliope.domain import Decider, Decisions
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.listener import PostgresListener
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.record import Selection, StoredRecord
from calliope.streams import epochs
from calliope.streams.cursors import cursor_for
from calliope.streams.decoding import RecordDecoder
from calliope.streams.reading import LiveInlet
from calliope.testing.requests import append_of
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.anyio

PATIENCE_SECONDS = 60.0
RECORDS = RecordDecoder(lambda record: record, lambda run: run.records)


@pytest.fixture
def url(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """A journal whose listeners do nothing, so that the test decides when a store looks for news."""
    monkeypatch.setattr(PostgresListener, "_work", lambda self: None)
    schema = new_schema()
    return f"{url_of_schema(postgres_url, schema)}&application_name={schema}"


@pytest.fixture
async def store(url: str) -> AsyncIterator[PostgresStore]:
    async with aclosing(await PostgresStore.open(url, durable=False)) as opened:
        yield opened


async def written_by_another(url: str, count: int) -> list[StoredRecord]:
    async with aclosing(await PostgresStore.open(url, durable=False)) as other:
        return [(await other.append(append_of("a", timestamp=time.time_ns() // 1000)))[0] for _ in range(count)]


def lose(url: str, after: int) -> None:
    """Leave the journal and its connections as a crash of the server does."""
    with PostgresAddress.parse(url).connect() as connection:
        connection.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE application_name = current_setting('application_name') AND pid <> pg_backend_pid()"
        )
        connection.execute("DELETE FROM event WHERE position > %s", (after,))
        connection.execute("UPDATE journal SET head = %s", (after,))


async def look(store: PostgresStore) -> None:
    with store.address.connect() as connection:
        await anyio.to_thread.run_sync(store._look_for_others, PostgresReader(connection))


async def read_through(live: LiveInlet[StoredRecord], last: StoredRecord) -> list[StoredRecord]:
    records: list[StoredRecord] = []
    with anyio.fail_after(PATIENCE_SECONDS):
        while last not in records:
            records += await live.pull(100)
    return records


@pytest.mark.parametrize("stream_id", ["a", None])
@pytest.mark.parametrize("count", [1, 3, 5], ids=["shorter", "as long", "longer"])
@pytest.mark.parametrize("looked", [True, False], ids=["the listener skipped them", "the listener missed them"])
async def test_a_reader_that_got_lost_events_from_a_page_gets_all_new_events(url, store, stream_id, count, looked):
    old = await written_by_another(url, 5)
    if looked:
        await look(store)
    live = LiveInlet(cursor_for(store, Selection(stream_id=stream_id), 0), RECORDS)
    assert await read_through(live, old[-1]) == old
    lose(url, after=2)
    new = await written_by_another(url, count)
    await look(store)
    assert await read_through(live, new[-1]) == new


@pytest.mark.parametrize("stream_id", ["a", None])
async def test_a_reader_that_reconnects_before_the_listener_gets_new_events_once_and_in_order(url, stream_id):
    await written_by_another(url, 5)
    async with aclosing(await PostgresStore.open(url, durable=False)) as store:
        live = LiveInlet(cursor_for(store, Selection(stream_id=stream_id), 5), RECORDS)
        lose(url, after=2)
        new = await written_by_another(url, 5)
        assert await read_through(live, new[-1]) == new
        await look(store)
        (last,) = await store.append(append_of("a"))
        assert await read_through(live, last) == [last]


@pytest.mark.parametrize("count", [0, 3, 5], ids=["shorter", "as long", "longer"])
async def test_a_writer_that_reconnects_after_the_listener_leaves_no_gap(url, store, count):
    old = [(await store.append(append_of("a")))[0] for _ in range(5)]
    live = LiveInlet(cursor_for(store, Selection(), 0), RECORDS)
    assert await read_through(live, old[-1]) == old
    lose(url, after=2)
    (first,) = await written_by_another(url, 1)
    await look(store)
    assert await read_through(live, first) == [first]
    new = await written_by_another(url, count) + await store.append(append_of("a"))
    assert await read_through(live, new[-1]) == new


async def test_a_lost_connection_alone_repeats_nothing(url, store):
    old = await written_by_another(url, 5)
    live = LiveInlet(cursor_for(store, Selection(), 0), RECORDS)
    assert await read_through(live, old[-1]) == old
    lose(url, after=5)
    await look(store)
    (last,) = await store.append(append_of("a"))
    assert await read_through(live, last) == [last]
    assert store.tail.setbacks == []


@pytest.mark.parametrize("count", [1, 3, 5], ids=["shorter", "as long", "longer"])
async def test_a_decision_that_read_lost_events_is_made_again(url, count):
    async def write(name: str, count: int) -> None:
        async with Journal.open(url, durability="relaxed") as other:
            for number in range(count):
                await other.event_stream("a", UntypedEvent).persist(UntypedEvent("Other" if number else "Seat", name))

    async def after_a_loss(request):
        del journal.store.append_jointly
        lose(url, after=2)
        await write("new", count)
        return await journal.store.append_jointly(request)

    await write("kept", 2)
    await write("lost", 3)
    listing = Decider((), lambda _, seats: UntypedEvent("Listed", list(seats)), lambda seats, new: (*seats, new.data))
    async with Journal.open(url, durability="relaxed") as journal:
        journal.store.append_jointly = after_a_loss
        decisions = Decisions(journal, listing, UntypedEvent, reads=lambda _: Query(types="Seat"), stream=lambda _: "b")
        assert (await decisions.execute("list")).events == (UntypedEvent("Listed", ["kept", "new"]),)


@pytest.mark.parametrize("is_lost", [True, False])
async def test_a_replicated_event_that_came_again_hides_no_loss(url, store, is_lost):
    await written_by_another(url, 3)
    async with Journal.open(url, durability="relaxed") as other:
        await other.replicated_event_stream("b", UntypedEvent, replica_id="oslo", follows="observed").persist(
            UntypedEvent("Seat", 1)
        )
    await look(store)
    with store.address.connect() as connection:
        connection.execute('UPDATE event SET "timestamp" = "timestamp" + %s WHERE position = 2', (int(is_lost),))
        store._history.compare(PostgresReader(connection))
    assert store._history.losses == ([1] if is_lost else [])


@pytest.mark.parametrize(("start", "losses"), [(1, [1]), (3, [])], ids=["restored", "restarted"])
async def test_an_epoch_shows_a_loss_that_no_mark_shows(url, start, losses):
    await written_by_another(url, 3)
    async with aclosing(await PostgresStore.open(url, durable=False)) as store:
        await written_by_another(url, 1)
        await look(store)
        await epochs._save(store, ((0, epochs.FIRST), (start, 77)))
        for _ in range(2):
            await look(store)
            assert store._history.losses == losses
