"""A real standby takes over under a running journal, and under a view and a relay of each driver."""

from contextlib import AsyncExitStack

import anyio
import pytest
from sqlalchemy import create_engine
from sqlalchemy.pool import NullPool

from calliope import Journal
from calliope.domain import Outbox, Projection
from calliope.domain.sql_view import SqlView
from tests.helpers.waiting import until
from tests.integration.reaching.parts import DRIVERS, Placed
from tests.integration.reaching.places import PATIENCE_SECONDS, Place, pair_of_servers, sql

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ROWS = 40
"""For each outbox, before the failover and after it."""

OUTBOXES = {driver: Outbox(Placed, table=f"outbox_{driver}") for driver in DRIVERS}


def add(place: Place, numbers: range) -> None:
    engine = create_engine(place.operators_url.replace("postgresql", "postgresql+psycopg2"), poolclass=NullPool)
    with engine.begin() as connection:
        for driver, outbox in OUTBOXES.items():
            outbox.create_table(connection)
            for number in numbers:
                outbox.add(connection, driver, Placed(f"{driver} {number:03}"))


def filling(journal: Journal, view: SqlView, driver: str) -> Projection:
    projection = Projection(driver, journal, view, attempts=1)
    insert = f"INSERT INTO sold_{driver} VALUES (:product)"
    projection.on(Placed)(lambda record, rows: rows.write(insert, product=record.data.product))
    return projection


async def test_nothing_is_lost_repeated_or_parked():
    with pair_of_servers() as pair:
        for statement in ("ALTER SYSTEM SET synchronous_standby_names TO '*'", "SELECT pg_reload_conf()"):
            sql(pair.primary.url, statement)
        await until(lambda: sql(pair.primary.url, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))
        place = Place(pair)
        place.hosts = [pair.primary.folder, pair.standby.folder]
        add(place, range(1))
        async with AsyncExitStack() as stack:
            # Without psycopg 3, the views and relays still fail over.
            journal = await stack.enter_async_context(
                Journal.open(place.url() if "psycopg" in DRIVERS else "memory://")
            )
            projections, relays = [], []
            for driver, outbox in OUTBOXES.items():
                view = SqlView(place.url(driver), f"CREATE TABLE IF NOT EXISTS sold_{driver} (product TEXT)")
                projections.append(filling(journal, await stack.enter_async_context(view), driver))
                relays.append(outbox.relay(journal, place.url(driver), poll_seconds=0.02))
                await stack.enter_async_context(projections[-1].running())
                await stack.enter_async_context(relays[-1].running())
            await until(lambda: all(len(place.sql(f"TABLE sold_{each}")) == len(DRIVERS) for each in DRIVERS))

            add(place, range(1, ROWS))
            await until(
                lambda: place.sql(
                    f"SELECT 1 FROM outbox_{DRIVERS[0]} HAVING count(*) < {ROWS - 1} OR count(tried_after) > 0"
                )
            )
            await anyio.to_thread.run_sync(pair.primary.stop)
            await anyio.to_thread.run_sync(sql, pair.standby.url, "SELECT pg_promote()")
            place.server = pair.standby
            add(place, range(ROWS, 2 * ROWS))

            await until(lambda: not any(place.sql(f"TABLE outbox_{each}") for each in DRIVERS))
            expected = {driver: [f"{driver} {number:03}" for number in range(2 * ROWS)] for driver in DRIVERS}
            everything = sorted((text,) for texts in expected.values() for text in texts)
            for driver, projection, relay in zip(DRIVERS, projections, relays, strict=True):
                stored = await journal.event_stream(driver, Placed).query().run_collect()
                assert [each.product for each in stored] == expected[driver]
                await projection.wait_for(await journal.head(), timeout=PATIENCE_SECONDS)  # raises if it is parked
                assert sorted(place.sql(f"TABLE sold_{driver}")) == everything
                assert await relay.parked() == []
