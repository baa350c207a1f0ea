"""What views cost in round trips and connections, and what must hold although they save them."""

import asyncio
import math
from contextlib import AsyncExitStack, closing
from dataclasses import replace

import anyio
import psycopg2
import pytest
from sqlalchemy import text
from sqlalchemy.exc import ResourceClosedError

from calliope import Journal
from calliope.domain import ProjectionParkedError
from calliope.domain.projections.lineage import Lineage
from calliope.domain.projections.stored_view import StoredView
from calliope.domain.sql_view import SqlView
from calliope.domain.views.access import entry_reads
from calliope.domain.views.engines import postgres_engines, postgres_pool
from tests.helpers.counting_proxy import counting_proxy
from tests.helpers.waiting import until
from tests.integration.reaching.orders import INSERT, SOLD, insert, order, sales, sell
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import PATIENCE_SECONDS, Place

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

each_driver = pytest.mark.parametrize("driver", DRIVERS)
with_libpq = pytest.mark.parametrize("driver", [each for each in DRIVERS if each != "asyncpg"])
everywhere = pytest.mark.parametrize("driver", [*DRIVERS, "sqlite"])


@pytest.fixture
def place(pair):
    return Place(pair)


@pytest.fixture
def database(place, driver, tmp_path):
    return tmp_path / "view.db" if driver == "sqlite" else place.url(driver)


@pytest.fixture
def proxy(database, monkeypatch):
    monkeypatch.setattr(postgres_engines, "TRUSTED_SECONDS", math.inf)
    with counting_proxy(database) as running:
        yield running


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


@pytest.fixture
def openings(monkeypatch):
    """Gets an item whenever a projection opens its view."""
    views, open_view = [], StoredView.open
    monkeypatch.setattr(StoredView, "open", lambda view, **options: views.append(view) or open_view(view, **options))
    return views


@with_libpq
@pytest.mark.parametrize("workers", [1, 4])
async def test_a_request_takes_six_round_trips_and_four_for_each_further_worker(journal, proxy, workers, driver):
    async with AsyncExitStack() as stack:
        view = await stack.enter_async_context(SqlView(proxy.url, SOLD))
        projections = [sales(journal, view, insert) for _ in range(workers)]
        for projection in projections:
            await stack.enter_async_context(projection.running())
        costs = []
        for number in range(40):
            proxy.reset()
            await order(journal, [number], *projections)
            assert await view.fetch("SELECT count(*) FROM sold") == [(number + 1,)]
            costs.append(proxy.round_trips)
    # One round trip of each further worker turns off the sync of its commit.
    # Some requests also connect, prepare, or meet a report. psycopg2 sends a statement when it leaves autocommit mode.
    assert min(costs[20:]) == 6 + 4 * (workers - 1) + (driver == "psycopg2")


@with_libpq
async def test_alternating_statements_share_a_round_trip(journal, proxy):
    await order(journal, range(40))
    async with SqlView(proxy.url, SOLD) as view:
        await sales(journal, view).catch_up()
    assert [trip.count("INTO sold") for trip in proxy.trips if "INTO sold" in trip] == [40]


@everywhere
async def test_a_failing_write_among_others_parks_its_own_event(journal, database, caplog):
    await order(journal, [*range(70), 3, *range(70, 500)])
    async with SqlView(database, SOLD) as view:
        with pytest.raises(ProjectionParkedError, match=r"(?s)IntegrityError.*a comment\]\s+\[parameters: \D*3"):
            await sales(journal, view).catch_up()
        assert await view.offset("sold") == 70
        assert await view.fetch("SELECT * FROM sold ORDER BY n") == [(each, "100% '%s") for each in range(70)]
    assert not [each for each in caplog.records if each.name.startswith("psycopg")]


@everywhere
async def test_a_missing_value_is_named(journal, database):
    await order(journal, [1, 2])
    async with SqlView(database, SOLD) as view:
        with pytest.raises(ProjectionParkedError, match="value is required for bind parameter 'n'"):
            await sales(journal, view, lambda record, rows: sell(record, rows) or rows.write(INSERT)).catch_up()


@with_libpq
async def test_one_write_may_have_several_statements(journal, database):
    def replace_all(record, rows):
        handled.append(record.position)
        rows.write("TABLE sold; DELETE FROM sold")
        insert(record, rows)

    handled = []
    await order(journal, [1, 2])
    async with SqlView(database, SOLD) as view:
        await sales(journal, view, replace_all).catch_up()
        assert (await view.fetch("SELECT n FROM sold"), handled) == ([(2,)], [1, 2])


@each_driver
async def test_a_prepared_query_outlasts_a_change_of_its_columns(place, database):
    async with SqlView(database, SOLD) as view:
        for _ in range(20):
            await view.fetch("SELECT * FROM sold")
        place.sql("ALTER TABLE sold ADD more INTEGER; INSERT INTO sold VALUES (1)")
        assert await view.fetch("SELECT * FROM sold") == [(1, None, None)]


@each_driver
async def test_the_readers_of_a_locked_view_hold_up_no_other_view(place, database):
    async with SqlView(database, SOLD) as locked, SqlView(database) as other, anyio.create_task_group() as tasks:
        with closing(psycopg2.connect(place.operators_url)) as migration, anyio.fail_after(PATIENCE_SECONDS):
            migration.cursor().execute("LOCK sold")
            for _ in range(20):
                tasks.start_soon(locked.fetch, "TABLE sold")
            await until(lambda: place.signal("pid", "wait_event_type = 'Lock'"))
            assert (await other.fetch("SELECT 1"), await locked.offset("sold")) == ([(1,)], 0)


@everywhere
@pytest.mark.parametrize("change", ["offset", "event", "order"])
async def test_a_slower_worker_opens_its_view_again_unless_only_the_offset_has_changed(
    journal, database, openings, change
):
    async with SqlView(database, SOLD) as view, (projection := sales(journal, view)).running():
        await order(journal, [1], projection)
        async with view.transaction("sold", 1) as faster:
            await order(journal, [2])
            record = await journal.records(1).run_first()
            sell(record, faster.view)
            anchor = f"{journal.id} 2 {record.checksum + (change == 'event')}"
            faster.reached = 2
            faster.reflected = replace(Lineage.parse(faster.saved), anchor=anchor, is_disordered=change == "order")
        await order(journal, [3], projection)
        assert await view.fetch("SELECT n FROM sold ORDER BY n") == [(1,), (2,), (3,)]
    assert (len(openings) == 1) == (change == "offset")


@each_driver
async def test_a_lost_connection_is_replaced_before_a_query(place, database):
    async with SqlView(database, SOLD) as view:
        assert place.signal("pg_terminate_backend(pid, 30000)")
        assert await view.fetch("SELECT n FROM sold") == []


@with_libpq
async def test_a_connection_that_a_firewall_has_dropped_is_replaced_too(proxy, monkeypatch):
    async with SqlView(proxy.url, SOLD) as view:
        proxy.break_silently()
        monkeypatch.setattr(postgres_engines, "TRUSTED_SECONDS", -1)
        assert await view.fetch("SELECT n FROM sold") == []


@each_driver
async def test_a_fetch_that_fails_writes_nothing(database):
    async with SqlView(database, SOLD) as view:
        assert await view.fetch("SELECT n FROM sold") == []
        with pytest.raises(ResourceClosedError):
            await view.fetch(INSERT, n=1)
        assert await view.fetch("SELECT n FROM sold") == []


@each_driver
async def test_views_share_their_connections_until_the_last_one_is_closed(proxy):
    async def read(view):
        async with view.reading() as reader:
            await reader.execute(text("TABLE sold"))

    async with SqlView(proxy.url, SOLD, readers=3) as last:
        async with AsyncExitStack() as stack:
            views = [await stack.enter_async_context(SqlView(proxy.url, SOLD, readers=3)) for _ in range(6)]
            await asyncio.gather(*[view.fetch("TABLE sold") for view in views * 10])
            await asyncio.gather(*map(read, views * 10))
        assert await last.fetch("TABLE sold") == []
    assert proxy.most_connections == 3
    await until(lambda: not proxy.connections)


@each_driver
async def test_readers_within_a_transaction_do_not_wait_for_those_outside(place, database, monkeypatch, caplog):
    async def read(depth):
        async with view.reading():
            await asyncio.create_task(read(depth - 1) if depth else view.fetch("TABLE sold"))

    async def read_outside():
        await is_locked.wait()
        await view.fetch("TABLE sold")

    is_locked = anyio.Event()
    with anyio.fail_after(PATIENCE_SECONDS):
        async with SqlView(database, SOLD, readers=1) as view, anyio.create_task_group() as tasks:
            await asyncio.gather(read(2), read(2))
            monkeypatch.setattr(postgres_pool, "QUIET_SECONDS", 0)
            for _ in range(2):
                tasks.start_soon(read_outside)
            async with view.transaction("sold", 0) as batch:
                await batch.view.execute("LOCK sold")
                is_locked.set()
                await until(lambda: "readers=…" in caplog.text)
                assert await view.fetch("SELECT 1") == [(1,)]


@everywhere
async def test_a_crowd_of_waiters_without_a_run_shares_its_reads(journal, database, monkeypatch):
    await order(journal, range(200))
    async with SqlView(database, SOLD) as view:
        await sales(journal, view).catch_up()
        reads, entry_of, waiting = [], entry_reads.entry_of, sales(journal, view)
        monkeypatch.setattr(entry_reads, "entry_of", lambda *arguments: reads.append(None) or entry_of(*arguments))
        await asyncio.gather(*[waiting.wait_for(each, timeout=PATIENCE_SECONDS) for each in range(1, 201)])
    assert 0 < len(reads) < 200


@everywhere
async def test_a_crowd_can_fetch_within_its_blocks(database):
    async def read():
        async with view.reading():
            return await view.fetch("SELECT n FROM sold")

    async with SqlView(database, SOLD) as view:
        assert await asyncio.gather(*[read() for _ in range(50)]) == [[]] * 50


@each_driver
async def test_a_queued_write_keeps_the_values_that_it_was_given(journal, database):
    def walk(record, rows):
        path = []
        for number in range(3):
            path.append(number)
            rows.write("INSERT INTO walk VALUES (:path)", path=path)

    await order(journal, [1])
    async with SqlView(database, "CREATE TABLE IF NOT EXISTS walk (path INTEGER[] PRIMARY KEY)") as view:
        await sales(journal, view, walk).catch_up()
        assert await view.fetch("SELECT path FROM walk ORDER BY path") == [([0],), ([0, 1],), ([0, 1, 2],)]


@with_libpq
async def test_a_queued_write_keeps_the_json_that_it_was_given(journal, database, driver):
    wrap = pytest.importorskip("psycopg2.extras" if driver == "psycopg2" else "psycopg.types.json").Json

    def note(record, rows):
        content = {"steps": [1]}
        rows.write("INSERT INTO noted VALUES (1, :content)", content=wrap(content))
        content["steps"].append(2)

    await order(journal, [1])
    async with SqlView(database, "CREATE TABLE IF NOT EXISTS noted (n INTEGER PRIMARY KEY, content JSON)") as view:
        await sales(journal, view, note).catch_up()
        assert await view.fetch("SELECT content FROM noted") == [({"steps": [1]},)]


@each_driver
async def test_a_setting_of_the_session_beside_a_local_one_ends_with_its_block(database, caplog):
    async with SqlView(database, SOLD) as view:
        async with view.reading() as reader:
            await reader.execute(text("SELECT set_config('app.a', 'x', false), set_config('app.b', 'y', true)"))
        assert await view.fetch("SELECT current_setting('app.a', true)") == [(None,)]
    assert "Use SET LOCAL" in caplog.text


@pytest.mark.parametrize("driver", [each for each in DRIVERS if each != "psycopg2"])
async def test_a_ping_without_an_answer_can_be_cancelled(proxy, monkeypatch):
    monkeypatch.setattr(postgres_engines, "TRUSTED_SECONDS", -1)
    async with asyncio.timeout(PATIENCE_SECONDS), SqlView(proxy.url, SOLD) as view:
        proxy.is_silent = True
        with anyio.move_on_after(0.1) as waiting:
            await view.fetch("TABLE sold")
        proxy.is_silent = False
        assert (waiting.cancelled_caught, await view.fetch("TABLE sold")) == (True, [])
