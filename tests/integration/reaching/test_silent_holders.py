"""A view names a session that it waits for only if that session is silent. `../freezes` freezes real workers.

The limits are shorter here. A healthy holder keeps its lock until the waiter has watched it for twice the limit.
"""

import asyncio
import time
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from importlib import import_module

import anyio
import psycopg2
import pytest
from sqlalchemy.exc import DBAPIError

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.projections import time_limits
from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines import heartbeats, holders, postgres, waiting
from tests.helpers.outboxes import Placed
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.domain.view_engines import with_driver
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import Place, sql

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]

TABLE, INDEX = "CREATE TABLE IF NOT EXISTS sold (n int)", "CREATE INDEX IF NOT EXISTS by_n ON sold (n)"
ROW = "SELECT FROM calliope_projection FOR UPDATE"
SILENT_SECONDS = 4.0


def pgbouncer(*arguments, **options):
    """Only this helper needs psycopg 3, so the other tests also run with older drivers."""
    pytest.importorskip("psycopg")
    return import_module("tests.helpers.pgbouncer").pgbouncer(*arguments, **options)


@pytest.fixture(autouse=True)
def _short_limits(monkeypatch):
    monkeypatch.setattr(holders, "SILENT_SECONDS", SILENT_SECONDS)
    monkeypatch.setattr(postgres, "SILENT_SECONDS", SILENT_SECONDS)
    monkeypatch.setattr(waiting, "STEP_SECONDS", 0.3)
    monkeypatch.setattr(waiting, "DOUBT_SECONDS", 0.5)
    monkeypatch.setattr(heartbeats, "QUIET_SECONDS", 0.1)
    monkeypatch.setattr(time_limits, "BUSY_SECONDS", 0.1)


@pytest.fixture
def place(pair):
    return Place(pair)


@pytest.fixture(params=DRIVERS)
def driver(request):
    return request.param


@pytest.fixture(params=["few rights", "pooler"])
def url(request, place, driver):
    """The role of `Place.url` cannot see what any session does, not even its own."""
    with ExitStack() as stack:
        if request.param == "pooler":
            yield with_driver(stack.enter_context(pgbouncer(place.operators_url)), driver)
        else:
            yield place.url(driver)


@pytest.fixture
def watched(monkeypatch):
    """Tells whether a waiter has seen holders for twice the limit."""
    times, look = [], holders.Holders.look

    async def noting(self, fetch, condition):
        await look(self, fetch, condition)
        times.extend([time.monotonic()] if self.silent_for(0) else [])

    monkeypatch.setattr(holders.Holders, "look", noting)
    return lambda: bool(times) and times[-1] - times[0] > 2 * SILENT_SECONDS


@asynccontextmanager
async def selling(url, *more, handler=None, sales=1, **options):
    """Provide a worker with a journal of its own, so that only the locks of the view keep it from the others."""
    async with Journal.open("memory://") as journal, SqlView(url, TABLE, *more) as view:
        projection = Projection("sold", journal, view, **options)
        projection.on(Placed)(handler or (lambda _, rows: rows.write("INSERT INTO sold VALUES (1)")))
        await projection.catch_up()
        await journal.event_stream("order", Placed).persist([Placed(7)] * sales)
        yield projection, view


async def lock_row(view):
    async with view.transaction("sold", await view.offset("sold")):
        pass


@contextmanager
def silent_session(place, statement):
    with closing(psycopg2.connect(place.operators_url)) as connection:
        connection.cursor().execute(f"SET ROLE NONE; {statement}")
        yield connection.info.backend_pid


async def is_named(place, caplog, statement, call):
    with anyio.fail_after(PATIENCE_SECONDS), silent_session(place, statement) as session:
        work = asyncio.ensure_future(call())
        await until(lambda: "pg_terminate_backend" in caplog.text or work.done())
        (warning,) = [each for each in caplog.messages if "pg_terminate_backend" in each]
        assert warning.endswith(f"SELECT pg_terminate_backend({session})")
        assert not work.done()
        sql(place.server.url, warning.rpartition(": ")[2])
        await work


async def test_a_silent_holder_of_the_row_is_named(place, url, caplog):
    async with selling(url) as (projection, view):
        await is_named(place, caplog, ROW, projection.catch_up)
        assert await view.fetch("SELECT n FROM sold") == [(1,)]


async def test_only_a_silent_worker_is_ended_and_the_next_gets_twice_the_time(place, driver, monkeypatch, caplog):
    monkeypatch.setattr(holders, "END_SECONDS", 1.0)
    monkeypatch.setattr(holders, "_patience", {})
    url = place.operators_url.replace("-crole%3Downer%20", "")  # only a superuser may end the sessions of a superuser
    async with selling(with_driver(url, driver)) as (projection, view):
        await is_named(place, caplog, ROW, projection.catch_up)  # an operator, who is silent for longer
        assert "has ended PostgreSQL" not in caplog.text
        for seconds in (1, 2):
            with anyio.fail_after(PATIENCE_SECONDS), silent_session(place, f"SELECT {holders.MARK}; {ROW}") as session:
                await lock_row(view)
            assert f"has ended PostgreSQL session {session} " in caplog.messages[-1]
            assert f"no sign of life for {seconds} seconds" in caplog.messages[-1]


async def test_a_silent_writer_that_keeps_a_view_from_opening_is_named(place, url, caplog):
    async def open_newer():
        async with SqlView(url, TABLE, INDEX):
            pass

    async with selling(url):
        await is_named(place, caplog, "INSERT INTO sold VALUES (0)", open_newer)


async def test_a_silent_session_that_blocks_a_handler_is_named(place, url, caplog):
    async with selling(url) as (projection, _):
        await is_named(place, caplog, "LOCK TABLE sold IN SHARE MODE", projection.catch_up)


@pytest.mark.parametrize("holds", ["the lock of the rebuild", "the old copy", "the old table"])
async def test_a_silent_session_that_blocks_a_rebuild_is_named(place, driver, holds, caplog):
    schema = postgres.schema_beside("public", "sold")
    statement = {
        "the lock of the rebuild": f"SELECT pg_advisory_xact_lock(hashtextextended('{schema}', 1))",
        "the old copy": f"SELECT FROM {schema}.sold",
        "the old table": "LOCK TABLE sold IN SHARE MODE",
    }[holds]
    place.sql(f"CREATE SCHEMA IF NOT EXISTS {schema}; CREATE TABLE IF NOT EXISTS {schema}.sold ()")
    async with selling(place.url(driver)) as (projection, _):
        await is_named(place, caplog, statement, projection.rebuild)


async def test_a_holder_is_named_without_the_right_to_read_pg_stat_activity(pair, driver, caplog):
    place = Place(pair, name=f"without_activity_{driver}")
    place.sql("SET ROLE NONE; REVOKE SELECT ON pg_stat_activity FROM PUBLIC")
    async with selling(place.url(driver)) as (projection, _):
        await is_named(place, caplog, ROW, projection.catch_up)


async def test_a_view_waits_without_the_right_to_read_pg_locks(pair, driver, caplog):
    place = Place(pair, name=f"without_locks_{driver}")
    place.sql("SET ROLE NONE; REVOKE SELECT ON pg_locks FROM PUBLIC")
    async with selling(place.url(driver)) as (projection, view):
        before = place.logged("due to lock timeout")
        with silent_session(place, ROW):
            work = asyncio.create_task(projection.catch_up())
            await until(lambda: place.logged("due to lock timeout") > before + 1)
        await work
        assert (await view.fetch("SELECT n FROM sold"), caplog.messages) == ([(1,)], [])


@pytest.mark.parametrize("slow", ["one handler", "many blocking handlers"])
async def test_a_slow_batch_of_another_worker_is_not_named(url, slow, watched, caplog):
    has_begun = anyio.Event()

    def handler(*_):
        has_begun.set()
        if slow == "one handler":
            return until(watched)
        return None if watched() else time.sleep(0.2)

    sales = 1 if slow == "one handler" else 500
    async with selling(url, handler=handler, sales=sales) as (projection, _), SqlView(url, TABLE) as other:
        work = asyncio.create_task(projection.catch_up())
        await has_begun.wait()
        with pytest.raises(Exception, match="sold") as moved:
            await lock_row(other)
        await work
    assert (type(moved.value).__name__, watched(), caplog.messages) == ("OffsetMovedError", True, [])


async def test_a_slow_rebuild_of_another_worker_is_not_named(place, driver, watched, caplog):
    has_begun = anyio.Event()
    url = place.url(driver)
    async with selling(url, handler=lambda *_: has_begun.set() or until(watched)) as (projection, _):
        work = asyncio.create_task(projection.rebuild())
        await has_begun.wait()
        async with SqlView(url, TABLE) as other, other.rebuilding("sold"):
            await work
    assert (watched(), caplog.messages) == (True, [])


async def test_a_session_that_keeps_running_statements_is_not_named(place, driver, watched, caplog):
    url = with_driver(f"postgresql://postgres@/{place.name}?host={place.server.folder}", driver)
    async with selling(url) as (projection, _):
        with closing(psycopg2.connect(url.replace(f"+{driver}", ""))) as migration:
            migration.cursor().execute(ROW)
            work = asyncio.create_task(projection.catch_up())
            await until(lambda: migration.cursor().execute("SELECT 1") or watched(), pause=0.1)
        await work
    assert caplog.messages == []


async def test_waiters_leave_the_sessions_of_a_pooler_to_other_views(place, driver):
    with pgbouncer(place.operators_url, size=2) as pooled, anyio.fail_after(PATIENCE_SECONDS):
        url = with_driver(pooled, driver)
        async with selling(url) as (_, view), anyio.create_task_group() as waiters:
            with silent_session(place, ROW):
                for _ in range(4):
                    waiters.start_soon(lock_row, view)
                await until(lambda: len(place.sql("SELECT 1 FROM pg_locks WHERE NOT granted")) == 2)
                async with SqlView(url, "CREATE TABLE IF NOT EXISTS stock (n int)") as stock:
                    assert await stock.fetch("SELECT n FROM stock") == []


async def test_a_definition_gets_past_long_readers_that_overlap(place, driver):
    async def read_again_and_again():
        while True:
            async with view.reading():
                await anyio.sleep(1)

    url = place.url(driver)
    async with SqlView(url, TABLE) as view, anyio.create_task_group() as readers:
        for _ in range(4):
            readers.start_soon(read_again_and_again)
            await anyio.sleep(0.25)
        with anyio.fail_after(PATIENCE_SECONDS):
            async with SqlView(url, TABLE, "ALTER TABLE sold ADD IF NOT EXISTS m int"):
                readers.cancel_scope.cancel()
    assert place.sql("SELECT n, m FROM sold") == []


@pytest.mark.parametrize("limit", ["0", "700ms"])
async def test_handlers_have_the_lock_timeout_of_the_application(place, driver, limit):
    place.sql(f"ALTER DATABASE {place.name} SET lock_timeout = '{limit}'")
    async with selling(place.url(driver)) as (_, view), view.transaction("sold", 0) as batch:
        assert await batch.view.fetch("SELECT current_setting('lock_timeout')") == [(limit,)]


async def test_a_lock_timeout_of_the_application_ends_the_wait(place, driver):
    place.sql(f"ALTER DATABASE {place.name} SET lock_timeout = '700ms'")
    async with selling(place.url(driver)) as (_, view):
        with silent_session(place, f"{ROW}; INSERT INTO sold VALUES (0)"), anyio.fail_after(PATIENCE_SECONDS):
            with pytest.raises(DBAPIError, match="lock timeout"):
                await lock_row(view)
            with pytest.raises(DBAPIError, match="lock timeout"):
                await SqlView(place.url(driver), TABLE, INDEX).__aenter__()
