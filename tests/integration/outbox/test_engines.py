"""An outbox respects the pool of the application's engine, and warns that it ignores translated schemas."""

import pytest
from sqlalchemy import StaticPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import greenlet_spawn

from calliope import Journal
from calliope.domain import Outbox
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


@pytest.mark.parametrize(
    ("names_schema", "translated", "warnings"), [(False, "tenant", 1), (False, "public", 0), (True, "tenant", 0)]
)
def test_a_translated_schema_is_reported_once(postgres_url, table, caplog, names_schema, translated, warnings):
    engine = create_engine(with_driver(postgres_url, "psycopg2"))
    outbox = Outbox(Placed, table=table if names_schema else table.partition(".")[0])
    with Session(engine.execution_options(schema_translate_map={None: translated})) as session:
        outbox.create_table(session)
        for number in range(2):
            outbox.add(session, "order", Placed(number))
        assert len(outbox.waiting(session)) == 2
    engine.dispose()
    assert caplog.text.count("ignores schema_translate_map") == warnings
