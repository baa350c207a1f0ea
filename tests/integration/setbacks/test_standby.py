"""A process opens its journal on a standby that lacks events which a view or a client has seen."""

from contextlib import aclosing, asynccontextmanager
from functools import partial

import anyio
import psycopg
import pytest

from calliope import Journal, Query, StorageError
from calliope.domain import DerivedStream, InMemory
from calliope.domain.projections.lineage import Lineage, anchor_at, belongs
from calliope.domain.sql_view import SqlView
from calliope.events.bookmark import Bookmark
from calliope.stores.postgres import standby
from calliope.web import feed, feed_id
from calliope.web.feed_ids import why_stale
from tests.helpers import postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy
from tests.integration.setbacks.conftest import replace_files, stop
from tests.integration.setbacks.programs import TABLE, items_of, listing, next_message
from tests.integration.web.feed_requests import request

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("servers", [postgres], indirect=True, ids=["postgres"])]


@pytest.fixture
async def primary(servers, monkeypatch):
    """The journal on the main server. The spare is a standby that lacks "jam" and receives nothing."""
    monkeypatch.setattr(standby, "SILENT_SECONDS", 0)
    async with servers.open() as journal:
        await buy(journal, "tea")
        stop(servers.main)
        stop(servers.spare)
        replace_files(servers.main, servers.spare)
        servers.main.start()
        servers.spare.start(as_standby=True)
        await buy(journal, "jam")
        yield journal


@asynccontextmanager
async def without_primary(servers):
    stop(servers.main)
    main, spare = [psycopg.conninfo.conninfo_to_dict(each.url) for each in (servers.main, servers.spare)]
    both = "&".join(f"{name}={main[name]},{spare[name]}" for name in ("host", "port") if name in main)
    async with Journal.open(f"postgresql://{main['user']}@/{main['dbname']}?{both}&timeout=120") as journal:
        yield journal


def execute(server, *statements):
    with psycopg.connect(server.url, autocommit=True) as connection:
        for statement in statements:
            connection.execute(statement)


@pytest.mark.parametrize("outcome", ["primary returns", "standby catches up", "standby is promoted"])
async def test_views_and_feeds_wait_until_it_is_known_whether_events_are_lost(
    servers, primary, tmp_path, caplog, outcome
):
    async def first_message(journal):
        query = partial(journal.live_records, event_type=Bought)
        async with aclosing(feed(request(), query, after=seen).body_iterator) as body:
            messages.append(await next_message(body))

    seen, messages, is_lost = await feed_id(primary, await primary.head()), [], outcome == "standby is promoted"
    url = f"{servers.spare.url}&timeout=120"
    opening = Journal.open(url, read_only=True) if "catches" in outcome else without_primary(servers)
    async with SqlView(tmp_path / "view.db", TABLE) as table:
        await listing(primary, table).catch_up()
        await buy(primary, "rice")
        async with opening as journal:
            view = listing(journal, table)
            async with anyio.create_task_group() as tasks:
                tasks.cancel_scope.deadline = anyio.current_time() + 120
                tasks.start_soon(view.catch_up)
                tasks.start_soon(listing(journal, table).status)  # it does not wait for a write first
                tasks.start_soon(first_message, journal)
                await until(lambda: "view 'items' waits" in caplog.text and "client waits" in caplog.text)
                if is_lost:
                    execute(servers.spare, "SELECT pg_promote()")
                elif outcome == "primary returns":
                    servers.main.start()
                else:
                    follow = f"ALTER SYSTEM SET primary_conninfo = '{servers.main.url}'"
                    execute(servers.spare, follow, "SELECT pg_reload_conf()")
            assert not tasks.cancel_scope.cancel_called
            await view.catch_up()
            assert await items_of(view, await journal.head()) == (["tea"] if is_lost else ["tea", "jam", "rice"])
    assert ("so it is rebuilt" in caplog.text) == is_lost
    assert ("the journal was restored" if is_lost else "rice") in messages[0]


async def test_a_standby_that_stays_behind_is_an_outage(servers, primary):
    head = await primary.head()
    async with Journal.open(f"{servers.spare.url}&timeout=0.05", read_only=True) as journal:
        jam, derived = journal.event_stream("order-jam", Bought), DerivedStream(journal, "all", prefix="order-jam")
        for events, number in [(journal, head), (jam, 1), (derived, 1)]:
            with pytest.raises(StorageError, match="promote"):
                await why_stale(events, Bookmark(number))
        with pytest.raises(StorageError, match="promote"):
            await belongs(journal, "items", 1, Lineage(await anchor_at(primary, head)))
        with pytest.raises(StorageError, match="promote"):
            await listing(journal, InMemory(list)).wait_for(head, timeout=60)
        with pytest.raises(StorageError, match="promote"):
            await journal.read(Query(types=Bought), after=(await primary.read(Query(types=Bought))).position)
        assert not await belongs(journal, "items", head, Lineage("another-journal"))


async def test_a_journal_that_writes_to_the_returned_primary_reads_and_listens_there(servers, primary):
    async with without_primary(servers) as journal:
        await journal.head()
        servers.main.start()
        await buy(journal, "rice")
        assert await journal.event_stream("order-rice", Bought).version() == 1
        await buy(primary, "salt")
        await until(lambda: journal.store.tail.position == primary.store.tail.position)


async def test_a_view_does_not_wait_for_a_primary_and_a_write_says_that_it_does(servers, primary, caplog):
    async with Journal.open(f"{servers.spare.url}&timeout=600") as journal:
        with anyio.fail_after(120):
            async with (view := listing(journal, InMemory(list))).running():
                assert await items_of(view, 1) == ["tea"]
                await until(lambda: "read_only=True" in caplog.text)  # the worker's note
    assert caplog.text.count("read_only=True") == 1
