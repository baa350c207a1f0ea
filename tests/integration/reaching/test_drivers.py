"""The choice of a driver, and what each driver's errors mean."""

import sys
from importlib import import_module

import anyio
import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.exc import DBAPIError

from calliope import Journal
from calliope.domain.reacting.outages import is_outage, is_postgres_away
from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines.postgres_engines import postgres_engine
from calliope.stores.postgres.client.drivers import Route
from tests.helpers.waiting import until
from tests.integration.reaching.parts import DRIVERS, OUTBOX, SOLD, Placed, sales
from tests.integration.reaching.places import Place, sql

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

each_driver = pytest.mark.parametrize("driver", DRIVERS)


def only(monkeypatch, driver: str | None) -> None:
    for other in {"psycopg", "psycopg2", "asyncpg"} - {driver}:
        monkeypatch.setitem(sys.modules, other, None)


@each_driver
def test_a_url_takes_the_driver_that_is_installed_unless_it_is_too_old(monkeypatch, driver):
    assert Route.to(f"postgresql+{driver}:///shop").driver == driver
    only(monkeypatch, driver)
    assert {Route.to(f"{scheme}:///shop").driver for scheme in ("postgres", "postgresql+psycopg")} == {driver}
    with pytest.raises(ValueError, match=rf"'postgresql://ada@/shop\?colour=red' .* for {driver}: .*colour"):
        Route.to("postgresql://ada:secret@/shop?colour=red")
    monkeypatch.setattr(import_module(driver), "__version__", "0.9.1 (dt dec)")
    with pytest.raises(ImportError, match=rf"needs {driver} [\d.]+ or newer, not 0\.9\.1"):
        Route.to("postgresql:///shop")


async def test_a_missing_or_unknown_driver_is_refused_by_name(monkeypatch):
    engine = create_engine("postgresql+psycopg2://")
    engine.dialect.driver = "pg8000"
    only(monkeypatch, None)
    async with Journal.open("memory://") as journal:
        for use in (SqlView, lambda database: OUTBOX.relay(journal, database)):
            with pytest.raises(ValueError, match="must be psycopg, psycopg2 or asyncpg, not pg8000"):
                use(engine)
            with pytest.raises(ImportError, match="none of psycopg, psycopg2 and asyncpg is installed"):
                use("postgresql:///shop")


async def test_a_view_begins_its_transactions_like_a_synchronous_engine(pair):
    place = Place(pair)
    place.sql("CREATE SCHEMA orders")
    engine = create_engine(place.operators_url.replace("postgresql", "postgresql+psycopg2"))
    view = SqlView(engine, SOLD)
    event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("SET LOCAL search_path TO orders"))
    async with view:
        assert place.sql("TABLE orders.sold") == []


@each_driver
async def test_a_reader_on_a_standby_sees_one_moment(pair, driver):
    async def replayed():
        ((written,),) = place.sql("SELECT pg_current_wal_lsn()")
        await until(lambda: sql(pair.standby.url, f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{written}'"))

    place = Place(pair)
    async with SqlView(place.url(driver), SOLD):
        await replayed()
    place.hosts = [pair.standby.folder]
    async with SqlView(place.url(driver), SOLD) as view, view.reading() as reader:
        place.sql("INSERT INTO sold (product) VALUES ('tea')")
        await replayed()
        assert (await reader.scalar(text("TABLE sold")), len(await view.fetch("TABLE sold"))) == (None, 1)


async def error_of(url: str, *statements: str) -> Exception:
    engine = postgres_engine(url)
    try:
        async with engine.connect() as connection:
            for statement in statements:
                await connection.execute(text(statement))
    except (DBAPIError, OSError) as error:
        return error
    finally:
        await engine.dispose()
    raise AssertionError("no statement failed")


@each_driver
async def test_outages_are_told_from_mistakes(pair, driver):
    place = Place(pair)
    url = place.url(driver)
    outages = [
        await error_of(url, "SET ROLE NONE", "SELECT pg_terminate_backend(pg_backend_pid())"),
        await error_of(url, "SET TRANSACTION READ ONLY", SOLD),
        await error_of(url, "SET LOCAL statement_timeout = 1", "SELECT pg_sleep(60)"),
        await error_of(url.replace(str(pair.primary.folder), str(pair.primary.folder / "absent"))),
    ]
    mistakes = [await error_of(url, each) for each in ("SELECT 1 / 0", "TABLE absent", "SELEKT", "SET ROLE postgres")]
    for error in outages + mistakes:
        for form in (error, getattr(error, "orig", error)):
            assert (is_outage(form), is_postgres_away(form)) == (error in outages, error in outages), repr(form)


@each_driver
async def test_a_view_is_rebuilt_and_a_cancelled_query_ends_on_the_server(pair, driver):
    place = Place(pair)
    async with Journal.open("memory://") as journal, SqlView(place.url(driver), SOLD) as view:
        await journal.event_stream("orders", Placed).persist(Placed("100%"))
        projection = sales(journal, view)
        await projection.catch_up()
        await projection.rebuild()
        await view._erase_deleted()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(view.fetch, "SELECT pg_sleep(600)")
            await until(lambda: place.signal("pid", "wait_event = 'PgSleep'"))  # so the event loop runs meanwhile
            tasks.cancel_scope.cancel()
        assert await view.fetch("SELECT product FROM sold") == [("100%",)]
        if driver != "asyncpg":  # SQLAlchemy only drops its connection
            await until(lambda: not place.signal("pid", "wait_event = 'PgSleep'"))
