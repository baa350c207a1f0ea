"""With `alembic_filter`, Alembic's generated migration changes only the tables of the application."""

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import create_engine

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.migrations import alembic_filter
from calliope.domain.sql_view import SqlView
from tests.integration.domain.clubs import MEMBERS, Joined
from tests.integration.domain.shop_classes import CLASSES, Base
from tests.integration.domain.view_engines import DRIVERS, new_database, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

EXPECTED = {("add_table", "account"), ("remove_table", "obsolete")}


def generated(url, *, is_filtered=True):
    """Return what a generated migration would do. The database has a table that the application no longer has."""
    engine = create_engine(url)
    try:
        with engine.connect() as connection:
            options = {"include_object": alembic_filter(connection, *CLASSES)} if is_filtered else {}
            assert not connection.in_transaction()  # Alembic would not commit its migrations
            connection.exec_driver_sql("CREATE TABLE IF NOT EXISTS obsolete (n INTEGER)")
            context = MigrationContext.configure(connection, opts={"include_schemas": True, **options})
            return {(change[0], change[1].name) for change in compare_metadata(context, Base.metadata)}
    finally:
        engine.dispose()


def blocking(url):
    return with_driver(url, DRIVERS[-1])


async def run(journal, view):
    projection = Projection("members", journal, view)
    projection.on(Joined)(lambda record, rows: None)
    await projection.catch_up()


async def test_views_in_sqlite_are_left_alone(tmp_path):
    path = tmp_path / "shop.db"
    assert generated(f"sqlite:///{path}") == EXPECTED
    search = "CREATE VIRTUAL TABLE IF NOT EXISTS Search USING fts5(email)"
    async with Journal.open("memory://") as journal, SqlView(path, MEMBERS, search) as view, SqlView(path, *CLASSES):
        await run(journal, view)
    assert ("remove_table", "member") in generated(f"sqlite:///{path}", is_filtered=False)
    assert generated(f"sqlite:///{path}") == EXPECTED


async def test_views_and_rebuilds_in_postgres_are_left_alone(postgres_url):
    url = await new_database(postgres_url)
    async with Journal.open("memory://") as journal, SqlView(url, MEMBERS) as view, SqlView(url, *CLASSES) as orders:
        await run(journal, view)
        async with orders.rebuilding("orders"):
            assert ("remove_table", "orders") in generated(blocking(url), is_filtered=False)
            assert generated(blocking(url)) == EXPECTED


@pytest.mark.parametrize("schema", ["calliope", "public"])
async def test_journals_and_keys_are_left_alone(postgres_url, schema):
    pytest.importorskip("psycopg", reason="a journal in PostgreSQL needs psycopg 3")
    url = await new_database(postgres_url)
    async with Journal.open(f"{url}{'&' if '?' in url else '?'}schema={schema}", keys=url):
        pass
    assert {("remove_table", "event"), ("remove_table", "key")} <= generated(blocking(url), is_filtered=False)
    assert generated(blocking(url)) == EXPECTED
