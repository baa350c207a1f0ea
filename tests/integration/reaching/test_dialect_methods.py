"""What `calliope/domain/views/engines/failover.py` assumes of SQLAlchemy: each wait passes a method that it wraps."""

import time
from contextlib import nullcontext

import pytest
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain.views.engines import failover
from tests.integration.domain.view_engines import DRIVERS, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SET = text("SELECT set_config('application_name', :name, true)")

WAITS = {
    "a statement": lambda connection: connection.execute(SET, {"name": "a"}),
    "many rows": lambda connection: connection.execute(SET, [{"name": "a"}, {"name": "b"}]),
    "plain text": lambda connection: connection.exec_driver_sql("SELECT 1", execution_options={"no_parameters": True}),
    "a commit": lambda connection: connection.commit(),
    "a rollback": lambda connection: connection.rollback(),
}


@pytest.fixture
def watched(monkeypatch):
    """The driver's connection of each wait that is watched."""
    drivers = []
    monkeypatch.setattr(failover, "watched", lambda _, driver: nullcontext(drivers.append(driver)))
    return drivers


@pytest.fixture
async def engine(postgres_url):
    url = with_driver(postgres_url, DRIVERS[0])
    engine = create_async_engine(url, pool_size=1, pool_pre_ping=True)
    failover.watch_for_failovers(engine, url)
    yield engine
    await engine.dispose()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_a_wait_of_a_view_is_watched_and_that_of_the_application_is_not(engine, watched, wait):
    async with engine.connect() as connection:
        await connection.begin()
        await wait(connection)
    assert watched == []

    async with engine.connect() as connection:
        assert await failover.watch_connection(connection, time.monotonic())
        await connection.begin()
        watched.clear()
        await wait(connection)
        assert watched == [(await connection.get_raw_connection()).driver_connection]


async def test_the_ping_for_a_view_is_watched(engine, watched):
    async with engine.connect() as connection:
        driver = (await connection.get_raw_connection()).driver_connection
    await failover.borrow(connection := engine.connect())
    assert watched == [driver]
    await connection.close()
