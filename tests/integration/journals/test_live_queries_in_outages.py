"""A live query outlasts an outage that is longer than `timeout`, whatever it needs from the server just then."""

from contextlib import asynccontextmanager

import anyio
import pytest

from calliope import Journal, StorageError
from calliope.streams import reading
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.unit.personal.people import ADA, Happened, Registered

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

EVENTS = [Registered(f"person-{number}", ADA) for number in range(6)]


@pytest.fixture(scope="module")
def servers():
    with postgres.own_server() as of_postgres, nats.own_server() as of_nats:
        yield {"postgres": of_postgres, "nats": of_nats}


def new_url(servers, kind):
    if kind == "nats":
        return nats.url_of_journal(servers[kind].url, nats.new_journal())
    return f"{postgres.url_of_schema(servers[kind].url, postgres.new_schema())}&timeout=0.2"


@asynccontextmanager
async def outage(server, caplog):
    """Stop a server until the tasks of the block have met that. Yield their task group."""
    await anyio.to_thread.run_sync(server.kill)
    async with anyio.create_task_group() as tasks:
        try:
            yield tasks
            await until(lambda: "a live query waits because of an outage" in caplog.text)
        finally:
            with anyio.CancelScope(shield=True):
                await anyio.to_thread.run_sync(server.start)


@pytest.mark.parametrize("kind", ["postgres", "nats"])
async def test_live_queries_that_catch_up_wait_and_a_stored_query_fails(servers, kind, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(reading, "PAGE_RECORDS_MAX", 2)
    url, keys, seen = new_url(servers, kind), tmp_path / "keys.db", {}
    async with Journal.open(url, keys=keys) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
        bookmark = await journal.bookmark(first := await journal.records(event_type=Happened).run_first())
    async with Journal.open(url, keys=keys) as journal:
        if kind == "nats":
            nats.give_up_after(journal, 0.5)
        people = journal.event_stream("people", Happened)
        queries = {
            "stream": people.live_query(1),
            "position": journal.live_records(first.position, event_type=Happened).map(lambda record: record.data),
            "bookmark": journal.live_records(bookmark, event_type=Happened).map(lambda record: record.data),
        }

        async def follow(name):
            seen[name] = await queries[name].take(5).run_collect()

        async with outage(servers[kind], caplog) as tasks:
            for name in queries:
                tasks.start_soon(follow, name)
            with pytest.raises(StorageError):
                await people.query().run_collect()
            with pytest.raises(StorageError):  # by now, each live query has failed at least once
                await journal.records(bookmark, event_type=Happened).run_collect()
    assert seen == dict.fromkeys(queries, EVENTS[1:])


async def test_live_queries_wait_for_their_key_store_and_log_that_once(servers, tmp_path, caplog):
    keys, seen = new_url(servers, "postgres"), []
    async with Journal.open(tmp_path / "journal.db", keys=keys) as journal:
        await journal.event_stream("people", Happened).persist(EVENTS)
    async with Journal.open(tmp_path / "journal.db", keys=keys) as journal:
        people = journal.event_stream("people", Happened)

        async def follow():
            seen.append(await people.live_query().take(6).run_collect())

        async with outage(servers["postgres"], caplog) as tasks:
            for _ in range(3):
                tasks.start_soon(follow)
            with pytest.raises(StorageError):
                await people.query().run_collect()
            await until(lambda: "a live query waits" in caplog.text)
            assert caplog.text.count("a live query waits") == 1
    assert seen == [EVENTS] * 3
