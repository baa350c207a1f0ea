"""An outbox respects the pool of the application's engine, and refuses translated schemas."""

from functools import partial

import pytest
from sqlalchemy import StaticPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import greenlet_spawn

from calliope import Journal
from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed, numbers
from tests.integration.domain.view_engines import with_driver

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("create", "driver"), [(create_engine, "psycopg2"), (create_async_engine, "asyncpg")])
async def test_a_relay_leaves_the_only_connection_of_a_pool_alone(postgres_url, table, create, driver):
    engine, outbox = create(with_driver(postgres_url, driver), poolclass=StaticPool), Outbox(Placed, table=table)
    session = Session(getattr(engine, "sync_engine", engine))
    await greenlet_spawn(outbox.create_table, session)
    await greenlet_spawn(session.commit)
    await greenlet_spawn(outbox.add, session, "order", Placed(1))
    async with Journal.open("memory://") as journal:
        for expected in ([], [1]):
            await outbox.relay(journal, engine).catch_up()
            assert await numbers(journal, "order") == expected
            await greenlet_spawn(session.commit)
    await greenlet_spawn(session.bind.dispose)


@pytest.mark.parametrize(("names_schema", "translated"), [(False, "public"), (True, "tenant")])
async def test_a_map_that_leaves_the_table_alone_is_accepted(postgres_url, table, names_schema, translated):
    engine = create_engine(with_driver(postgres_url, "psycopg2"))
    outbox = Outbox(Placed, table=table if names_schema else table.partition(".")[0])
    of_tenant = engine.execution_options(schema_translate_map={None: translated})
    async with Journal.open("memory://") as journal:
        outbox.relay(journal, of_tenant)
    with Session(of_tenant) as session:
        outbox.create_table(session)
        outbox.add(session, "order", Placed(1))
        assert len(outbox.waiting(session)) == 1
    engine.dispose()


async def test_a_map_that_would_move_the_table_is_refused(postgres_url, table):
    engine = create_engine(with_driver(postgres_url, "psycopg2"))
    outbox = Outbox(Placed, table=table.partition(".")[0])
    of_tenant = engine.execution_options(schema_translate_map={None: "tenant"})
    refused = partial(pytest.raises, OutboxError, match=r"schema 'tenant'.*table=.public\.")
    async with Journal.open("memory://") as journal:
        with refused():
            outbox.relay(journal, of_tenant)
    with Session(of_tenant) as session:
        with refused():
            outbox.create_table(session)
        with refused():
            outbox.add(session, "order", Placed(1))
    engine.dispose()
