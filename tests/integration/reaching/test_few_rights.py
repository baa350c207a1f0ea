"""A view whose tables exist opens without the right to create them."""

import pytest
from sqlalchemy import Column, Integer, MetaData, Table
from sqlalchemy.exc import DBAPIError

from calliope import Journal
from calliope.domain import Projection, ProjectionParkedError
from calliope.domain.sql_view import SqlView
from tests.helpers.outboxes import Placed
from tests.helpers.waiting import until
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import Place, sql

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.parametrize("driver", DRIVERS)]

TABLES = (
    'CREATE TABLE IF NOT EXISTS "Sold" (n int PRIMARY KEY);',
    'create unique index if not exists by_n on "Sold" (n)',
    Table("counted", MetaData(), Column("n", Integer, index=True)),
)


async def test_a_role_fills_it_and_a_standby_serves_it(pair, driver) -> None:
    place = Place(pair)
    async with SqlView(place.url(driver), *TABLES):
        place.sql("GRANT USAGE ON SCHEMA public TO today; GRANT ALL ON ALL TABLES IN SCHEMA public TO today")
    url = place.url(driver).replace("&options=-crole%3Downer", "")
    async with Journal.open("memory://") as journal, SqlView(url, *TABLES) as view:
        projection = Projection("sold", journal, view)
        projection.on(Placed)(lambda record, rows: rows.write('INSERT INTO "Sold" VALUES (:n)', n=record.data.number))
        await journal.event_stream("order", Placed).persist(Placed(7))
        await projection.catch_up()

    ((written,),) = sql(pair.primary.url, "SELECT pg_current_wal_lsn()")
    await until(lambda: sql(pair.standby.url, f"SELECT pg_last_wal_replay_lsn() >= '{written}'") == [(True,)])
    async with SqlView(url.replace(str(pair.primary.folder), str(pair.standby.folder)), *TABLES) as view:
        assert await view.fetch('SELECT n FROM "Sold"') == [(7,)]

    with pytest.raises(DBAPIError, match="must be owner"):
        await SqlView(url, *TABLES, "CREATE UNIQUE INDEX IF NOT EXISTS missing ON counted (n)").__aenter__()


async def test_a_statement_beyond_a_configured_limit_is_parked(pair, driver) -> None:
    place = Place(pair)
    for setting in ("temp_file_limit = 0", "work_mem = 64"):
        sql(pair.primary.url, f"ALTER DATABASE {place.name} SET {setting}")
    async with Journal.open("memory://") as journal, SqlView(place.url(driver), *TABLES) as view:
        projection = Projection("sold", journal, view, attempts=1)
        projection.on(Placed)(lambda _, rows: rows.write("INSERT INTO counted SELECT * FROM generate_series(1, 50000)"))
        await journal.event_stream("order", Placed).persist(Placed(7))
        with pytest.raises(ProjectionParkedError, match="temp_file_limit"):
            await projection.catch_up()
    sql(pair.primary.url, f"ALTER DATABASE {place.name} RESET ALL")
