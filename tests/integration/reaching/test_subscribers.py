"""A subscriber of all tables keeps receiving them while a view is rebuilt."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest

from calliope import Journal, StorageError
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from tests.helpers.outboxes import Placed
from tests.helpers.postgres import OwnServer, own_server
from tests.helpers.waiting import until
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import sql

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ORDERS = "CREATE TABLE IF NOT EXISTS orders (n int PRIMARY KEY, factor int)"
LINES = "CREATE TABLE IF NOT EXISTS lines (n int PRIMARY KEY REFERENCES orders)"
WIDER_LINES = "CREATE TABLE IF NOT EXISTS lines (n int PRIMARY KEY REFERENCES orders, note text)"


@pytest.fixture(scope="module")
def server() -> Iterator[OwnServer]:
    with own_server() as running:
        for setting in ("wal_level = logical", "fsync = off", "wal_retrieve_retry_interval = 100"):
            sql(running.url, f"ALTER SYSTEM SET {setting}")
        running.stop()
        running.start()
        yield running


@pytest.fixture
def urls(server: OwnServer) -> Iterator[tuple[str, str]]:
    """A database that publishes all its tables, and an empty one."""
    for name in ("shop", "copy"):
        sql(server.url, f"CREATE DATABASE {name}")
    shop, copy = (server.url.replace("/postgres?", f"/{name}?") for name in ("shop", "copy"))
    sql(shop, "CREATE PUBLICATION everything FOR ALL TABLES")
    yield shop, copy
    sql(copy, "DROP SUBSCRIPTION IF EXISTS everything")
    for name in ("shop", "copy"):
        sql(server.url, f"DROP DATABASE {name} WITH (FORCE)")


@asynccontextmanager
async def projected(url: str, journal: Journal, lines: str, factor: int) -> AsyncIterator[Projection]:
    async with SqlView(url, ORDERS, lines) as view:
        projection = Projection("orders", journal, view)

        @projection.on(Placed)
        def placed(record, rows) -> None:
            rows.write("INSERT INTO orders VALUES (:n, :factor)", n=record.data.number, factor=factor)
            rows.write("INSERT INTO lines (n) VALUES (:n)", n=record.data.number)

        yield projection


async def subscribe(shop: str, copy: str) -> None:
    async with SqlView(copy, ORDERS, LINES):
        sql(shop, "SELECT pg_create_logical_replication_slot('everything', 'pgoutput')")
    options = "create_slot = false, copy_data = false"
    sql(copy, f"CREATE SUBSCRIPTION everything CONNECTION '{shop}' PUBLICATION everything WITH ({options})")


@pytest.mark.parametrize("driver", DRIVERS)
async def test_it_gets_the_rebuilt_rows(urls, driver, caplog) -> None:
    shop, copy = urls
    url = shop.replace("postgresql:", f"postgresql+{driver}:")
    async with Journal.open("memory://") as journal:
        async with projected(url, journal, LINES, 1) as projection:
            await subscribe(shop, copy)
            await journal.event_stream("order", Placed).persist(Placed(7))
            await projection.catch_up()
        async with projected(url, journal, LINES, 2) as projection:
            await projection.rebuild()
        await until(lambda: sql(copy, "SELECT * FROM orders") == [(7, 2)])
        assert not caplog.records

        async with projected(url, journal, WIDER_LINES, 3) as projection:
            await projection.rebuild()
            (message,) = caplog.messages
            assert "subscribers lack their new rows: lines, orders." in message
            assert sql(shop, "SELECT relname FROM pg_class WHERE relpersistence = 'u'") == []
            sql(copy, f"DROP TABLE lines, orders; {ORDERS}; {WIDER_LINES}")
            sql(copy, "ALTER SUBSCRIPTION everything REFRESH PUBLICATION")
            await journal.event_stream("order", Placed).persist(Placed(8))
            await projection.catch_up()
        await until(lambda: sql(copy, "SELECT * FROM orders ORDER BY n") == [(7, 3), (8, 3)])


async def test_a_rebuild_that_was_emptied_replaces_nothing(urls) -> None:
    shop, _ = urls
    async with SqlView(shop, ORDERS) as view:
        sql(shop, "INSERT INTO orders VALUES (7, 1)")
        async with view.rebuilding("orders") as rebuilt:
            schema = rebuilt.schema_beside
            sql(shop, f"TRUNCATE {schema}.orders, {schema}.calliope_projection")  # as PostgreSQL does after a crash
            with pytest.raises(StorageError, match="the old view stays"):
                await view.switch("orders", rebuilt)
    assert sql(shop, "SELECT * FROM orders") == [(7, 1)]


async def test_tables_that_must_stay_published_are_rebuilt_with_a_warning(urls, caplog) -> None:
    shop, _ = urls
    circle = "ALTER TABLE orders ADD COLUMN IF NOT EXISTS line int REFERENCES lines"
    async with SqlView(shop, ORDERS, LINES, circle) as view, view.rebuilding("orders") as rebuilt:
        assert "publish FOR TABLES IN SCHEMA" in caplog.text
        assert await view.switch("orders", rebuilt)
