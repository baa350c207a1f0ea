"""Views and relays give back what they borrow as they got it, also after errors and cancellation.

The application's engine takes its connections from the real `psycopg_pool`, as psycopg's manual shows.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from inspect import isawaitable
from typing import Any

import anyio
import psycopg2
import pytest
from sqlalchemy import NullPool, create_engine, event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain import OutboxError
from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines import heartbeats
from calliope.domain.views.engines.holders import HEARTBEAT
from calliope.stores.postgres.client import takeover
from tests.helpers.waiting import until
from tests.integration.reaching.parts import OUTBOX, SOLD, WAYS, Placed, add, given, products, sales
from tests.integration.reaching.places import PATIENCE_SECONDS, Place

psycopg = pytest.importorskip("psycopg")
psycopg_pool = pytest.importorskip("psycopg_pool", "3.3")

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

SIZE = 4

SETTINGS = {
    "usual": {},
    "unusual": {"autocommit": True, "prepare_threshold": 2, "client_encoding": "LATIN1"},
}


@dataclass
class Application:
    """An engine over a pool, and the questions that were asked about a failover."""

    place: Place
    engine: Any
    pool: Any
    questions: list[object]

    def state(self) -> dict[int, object]:
        """Return what a transaction of the application would notice of each idle connection."""
        return {
            each.info.backend_pid: (
                *(each.autocommit, each.isolation_level, each.read_only, each.deferrable, each.prepare_threshold),
                *(each.cursor_factory, each.row_factory, each.info.encoding, each.info.transaction_status),
            )
            for each in list(self.pool._pool)
        }

    async def until_whole(self) -> None:
        await until(lambda: self.pool.get_stats()["pool_available"] == SIZE)

    async def until_waiting(self) -> None:
        await until(lambda: self.place.signal("pid", "wait_event_type = 'Lock'"))

    @contextmanager
    def locked(self, table: str) -> Iterator[None]:
        with closing(psycopg2.connect(self.place.operators_url)) as connection:
            connection.cursor().execute(f"LOCK TABLE {table}")
            yield

    async def wait_for_lock(self, table: str, call: Callable[[], Awaitable[object]]) -> None:
        """Let a call wait until another connection has asked twice whether the primary was replaced."""
        async with anyio.create_task_group() as tasks:
            with self.locked(table):
                tasks.start_soon(call)
                await until(lambda: len(self.questions) >= 2)

    async def cancel_in_lock(self, table: str, call: Callable[[], Any]) -> None:
        with self.locked(table):
            task = asyncio.create_task(call())
            await self.until_waiting()
            task.cancel()
            await asyncio.wait([task], timeout=PATIENCE_SECONDS)
            assert task.cancelled()

    async def cancel_scope_in_lock(self, table: str, call: Callable[[], Any]) -> None:
        """This also interrupts psycopg's cancelling of the statement, so psycopg may close its connection."""
        with self.locked(table):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(call)
                await self.until_waiting()
                tasks.cancel_scope.cancel()
            self.place.signal("pg_cancel_backend(pid)", "wait_event_type = 'Lock'")

    async def disconnect_in_lock(self, table: str, call: Callable[[], Any]) -> None:
        with self.locked(table):
            task = asyncio.create_task(call())
            await self.until_waiting()
            self.place.signal("pg_terminate_backend(pid)", "wait_event_type = 'Lock'")
            with pytest.raises((DBAPIError, psycopg.Error)):
                await task


async def done(result: Any) -> Any:
    return await result if isawaitable(result) else result


@pytest.fixture(params=["engine", "async engine"])
def way(request) -> str:
    return request.param


@pytest.fixture(params=SETTINGS)
async def application(request, pair, way, monkeypatch) -> AsyncIterator[Application]:
    place, questions, decide = Place(pair), [], takeover.has_taken_over
    monkeypatch.setattr(takeover, "has_taken_over", lambda *given: questions.append(given) or decide(*given))
    add(place, None)
    pool = (psycopg_pool.ConnectionPool if way == "engine" else psycopg_pool.AsyncConnectionPool)(
        f"host={place.server.folder} user=today dbname={place.name} options=-crole=owner",
        kwargs=SETTINGS[request.param],
        min_size=SIZE,
        close_returns=True,
        open=False,
    )
    await done(pool.open(wait=True))
    if way == "engine":
        engine = create_engine("postgresql+psycopg://", poolclass=NullPool, creator=pool.getconn)
    else:
        engine = create_async_engine("postgresql+psycopg://", poolclass=NullPool, async_creator=pool.getconn)
    yield Application(place, engine, pool, questions)
    await done(pool.close())


@pytest.fixture
def _short_silence(monkeypatch) -> None:
    monkeypatch.setattr(takeover, "SUSPECT_SECONDS", 0.1)
    monkeypatch.setattr(takeover, "ASK_SECONDS", 0.15)


@asynccontextmanager
async def unchanged(application: Application, caplog) -> AsyncIterator[None]:
    """Check that the pool has the same connections after a block, with the same settings, and has not complained."""
    before = application.state()
    yield
    await application.until_whole()
    assert application.state() == before
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []


async def read_in_block(view: SqlView) -> None:
    async with view.reading() as rows:
        await rows.exec_driver_sql("SELECT * FROM sold")


@pytest.mark.usefixtures("_short_silence")
async def test_a_view_leaves_the_pool_as_it_was(application, caplog):
    async with Journal.open("memory://") as journal, SqlView(application.engine, SOLD) as view:
        await journal.event_stream("örders", Placed).persist(Placed("tea"))
        await application.until_whole()  # an open view keeps no connection
        async with unchanged(application, caplog):
            await sales(journal, view).catch_up()
            await sales(journal, view).rebuild()
            await asyncio.gather(*[view.fetch("SELECT * FROM sold") for _ in range(3 * SIZE)])
            with pytest.raises(DBAPIError):
                await view.fetch("SELECT 1 / 0")
            application.questions.clear()
            await application.wait_for_lock("sold", lambda: read_in_block(view))
            await application.cancel_in_lock("sold", lambda: read_in_block(view))


async def test_the_heartbeats_of_a_slow_batch_take_no_connection_of_the_pool(application, monkeypatch):
    monkeypatch.setattr(heartbeats, "QUIET_SECONDS", 0.1)
    beats = f"SELECT 1 FROM pg_locks WHERE classid = {HEARTBEAT}"
    async with SqlView(application.engine, SOLD) as view, view.transaction("sales", 0):
        await until(lambda: application.place.sql(beats))
        assert application.pool.get_stats()["pool_available"] == SIZE - 1


async def test_opening_and_closing_a_view_leaves_pool_and_dialect_as_they_were(application, caplog):
    dialect = application.engine.dialect
    async with unchanged(application, caplog), SqlView(application.engine, SOLD), SqlView(application.engine, SOLD):
        pass
    assert [name for name in vars(dialect) if name.startswith(("do_", "_calliope"))] == []


@pytest.mark.usefixtures("_short_silence")
async def test_a_relay_leaves_the_pool_as_it_was(application, caplog):
    async with Journal.open("memory://") as journal, unchanged(application, caplog):
        relay = OUTBOX.relay(journal, application.engine)
        add(application.place, "tea")
        await application.wait_for_lock("calliope_outbox", relay.catch_up)
        await application.cancel_in_lock("calliope_outbox", relay.catch_up)
        async with relay.running():
            add(application.place, "milk")
            await until(lambda: not application.place.sql("TABLE calliope_outbox"))
        application.place.sql("DROP TABLE calliope_outbox, calliope_outbox_state")
        with pytest.raises(OutboxError):
            await relay.catch_up()
        assert await products(journal) == ["tea", "milk"]


async def test_the_pool_replaces_a_connection_that_broke_while_it_was_lent(application):
    [before] = set(application.state().values())
    async with Journal.open("memory://") as journal, SqlView(application.engine, SOLD) as view:
        for interrupt in (application.disconnect_in_lock, application.cancel_scope_in_lock):
            await interrupt("sold", lambda: read_in_block(view))
            await interrupt("calliope_outbox", OUTBOX.relay(journal, application.engine).catch_up)
    await application.until_whole()
    assert list(application.state().values()) == SIZE * [before]


async def test_a_connection_that_comes_after_a_cancellation_goes_back(application, caplog):
    async with Journal.open("memory://") as journal, SqlView(application.engine, SOLD) as view:
        pool = application.pool
        async with unchanged(application, caplog):
            taken = [await done(pool.getconn()) for _ in range(SIZE)]
            calls = [view.fetch("SELECT 1"), OUTBOX.relay(journal, application.engine).catch_up()]
            tasks = [asyncio.create_task(call) for call in calls]
            await until(lambda: pool.get_stats()["requests_waiting"] == len(tasks))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=PATIENCE_SECONDS)
            for connection in taken:
                await done(pool.putconn(connection))


@pytest.mark.usefixtures("_short_silence")
@pytest.mark.parametrize(("way", "driver"), [each for each in WAYS if each[0] != "url"])
async def test_the_listeners_of_an_engine_see_each_connection_come_and_go(pair, way, driver):
    """OpenTelemetry counts the connections in use with these events."""
    place, seen = Place(pair), Counter[str]()
    add(place, None)
    async with AsyncExitStack() as stack:
        engine = await stack.enter_async_context(given(place, way, driver))
        for name in ("first_connect", "connect", "checkout", "checkin", "invalidate", "close"):
            event.listen(getattr(engine, "sync_engine", engine), name, lambda *_, name=name: seen.update([name]))
        async with Journal.open("memory://") as journal, SqlView(engine, SOLD) as view:
            await OUTBOX.relay(journal, engine).catch_up()
            await view.fetch("SELECT pg_sleep(0.4)")
        await until(lambda: seen["checkout"] == seen["checkin"])
    await until(lambda: seen["connect"] == seen["close"])
    assert (seen["first_connect"], seen["invalidate"] <= 1) == (1, True)  # the answer may interrupt a last question


@pytest.mark.parametrize("driver", [driver for way, driver in WAYS if way == "async engine"])
async def test_a_connection_that_a_listener_has_put_into_autocommit_stays_so(pair, driver):
    async with given(Place(pair), "async engine", driver) as engine:
        event.listen(engine.sync_engine, "connect", lambda own, _: setattr(own, "autocommit", True))
        async with SqlView(engine, SOLD), engine.connect() as own:
            await own.exec_driver_sql("VACUUM sold")  # no transaction allows it
