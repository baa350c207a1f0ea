"""The database of a view goes back while its worker runs."""

import pytest

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.projections import stored_view
from calliope.domain.sql_view import SqlView
from tests.helpers import postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio

TABLE = "CREATE TABLE IF NOT EXISTS item (name TEXT)"


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        await buy(journal, "tea")
        yield journal


@pytest.fixture(params=["sqlite", "postgres"])
async def view(request, new_url):
    database = new_url("sqlite")
    if request.param == "postgres":
        url, schema = request.getfixturevalue("postgres_url"), postgres.new_schema()
        with pytest.importorskip("psycopg").connect(url, autocommit=True) as sql:
            sql.execute(f"CREATE SCHEMA {schema}")
        database = f"{url}{'&' if '?' in url else '?'}options=-csearch_path%3D{schema}"
    async with SqlView(database, TABLE) as view:
        yield view


def items(journal, view, spell=str.upper, **options):
    projection = Projection("items", journal, view, **options)
    projection.on(Bought)(lambda record, rows: rows.write("INSERT INTO item VALUES (:n)", n=spell(record.data.item)))
    return projection


async def backed_up(view):
    """Return a function that restores the present rows."""
    saved = {table: await view.fetch(f"SELECT * FROM {table}") for table in ("item", "calliope_projection")}

    async def restore():
        async with view._connections.writing().begin() as connection:
            for table, rows in saved.items():
                await connection.exec_driver_sql(f"DELETE FROM {table}")
                for row in rows:
                    values = ", ".join("NULL" if each is None else f"'{each}'" for each in row)
                    await connection.exec_driver_sql(f"INSERT INTO {table} VALUES ({values})")

    return restore


async def names(view):
    return [row.name for row in await view.fetch("SELECT name FROM item ORDER BY name")]


async def test_a_worker_catches_up_if_another_task_reads_the_restored_offset_first(journal, view, monkeypatch):
    monkeypatch.setattr(stored_view, "WATCH_SECONDS", 0.5)

    async def is_whole():
        return await names(view) == ["JAM", "TEA"]

    await items(journal, view).catch_up()
    restore = await backed_up(view)
    await buy(journal, "jam")
    async with items(journal, view).running() as worker:
        await until(lambda: worker._run.parts.view.progress.is_live)
        await restore()
        await worker._run.parts.view.load()  # as the rebuild for an erasure does
        await until(is_whole)
