"""Workers that start at the same moment create one journal, one key store, one archive and one view."""

import asyncio
import sqlite3
from contextlib import closing

import pytest
from sqlalchemy.exc import OperationalError

from calliope import EventsRemovedError, Journal
from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines import engine
from calliope.stores.nats import streams
from tests.helpers import nats, postgres
from tests.integration.journals import first_starts
from tests.integration.journals.first_starts import WORKERS, Registered, Started

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def other_creator(tmp_path):
    """A connection that writes to a new file, which has no write-ahead log yet."""
    with closing(sqlite3.connect(tmp_path / "view.db", isolation_level=None)) as connection:
        connection.execute("BEGIN IMMEDIATE")
        yield connection


async def test_a_view_waits_for_another_process_that_creates_its_file(tmp_path, other_creator):
    asyncio.get_running_loop().call_later(0.3, other_creator.rollback)
    async with SqlView(tmp_path / "view.db") as view:
        assert await view.fetch("PRAGMA journal_mode") == [("wal",)]


async def test_a_view_does_not_wait_forever_for_its_file(tmp_path, other_creator, monkeypatch):
    monkeypatch.setattr(engine, "BUSY_SECONDS", 0)
    with pytest.raises(OperationalError) as raised:
        await SqlView(tmp_path / "view.db").__aenter__()
    assert raised.value.orig.sqlite_errorcode == sqlite3.SQLITE_BUSY


async def test_a_journal_waits_for_a_stream_that_a_cluster_cannot_describe_yet(monkeypatch):
    describe, misses = streams._info, [None] * 3

    async def describe_late(connection, name):
        return misses.pop() if misses else await describe(connection, name)

    with nats.server() as server:
        url = nats.url_of_journal(server, nats.new_journal())
        async with Journal.open(url) as first:
            monkeypatch.setattr(streams, "_info", describe_late)
            async with Journal.open(url) as second:
                assert second.store.journal_id == first.store.journal_id
    assert not misses


@pytest.fixture(params=["sqlite", "postgres", "nats", "nats cluster"])
def new_url(request, tmp_path):
    if request.param == "sqlite":
        yield lambda: str(tmp_path / nats.new_journal())
    elif request.param == "postgres":
        server = request.getfixturevalue("postgres_url")
        yield lambda: postgres.url_of_schema(server, postgres.new_schema())
    elif request.param == "nats":
        with nats.server() as server:
            yield lambda: nats.url_of_journal(server, nats.new_journal())
    else:
        with nats.own_cluster() as cluster:
            options = {"replicas": 3, "timeout": nats.PATIENCE_SECONDS}
            yield lambda: nats.url_of_journal(cluster.url, nats.new_journal(), **options)


@pytest.mark.soak
async def test_processes_that_start_together_share_what_they_create(new_url, tmp_path):
    with first_starts.workers() as together:
        ids, numbers = zip(*together(first_starts.write, new_url()), strict=True)
        assert len(set(ids)) == 1
        assert sorted(numbers) == list(range(1, WORKERS + 1))

        assert together(first_starts.project, new_url(), tmp_path / "view.db") == [1] * WORKERS

        url, keys = new_url(), tmp_path / "keys.db"
        together(first_starts.register, url, keys)
        async with Journal.open(url, keys=keys) as journal:
            emails = journal.event_stream("customers", Registered).query().map(lambda event: event.email)
            assert sorted(await emails.run_collect()) == [f"{worker}@example.org" for worker in range(WORKERS)]
            await journal.forget("17")
            assert await emails.run_collect() == [""] * WORKERS

        url = new_url()
        assert together(first_starts.archive, url, new_url()) == [6] * WORKERS
        async with Journal.open(url) as journal:
            with pytest.raises(EventsRemovedError):
                await journal.event_stream("starts", Started).query().run_collect()
