"""A projection into PostgreSQL behind a pooler, which lends its few sessions for one transaction each."""

from collections.abc import AsyncIterator

import anyio
import pytest
from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain import ProjectionError
from calliope.domain.sql_view import SqlView
from tests.helpers.pgbouncer import in_each_session, pgbouncer
from tests.integration.domain.numbers_in_postgres import NUMBER, PATIENCE_SECONDS, inserting, numbers, persist
from tests.integration.postgres.databases import database
from tests.integration.postgres.statements import LEFT_IN_SESSION, SESSIONS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as journal:
        yield journal


async def test_a_view_is_filled_and_rebuilt_behind_a_pooler(postgres_url: str, journal: Journal) -> None:
    with database(postgres_url) as url, pgbouncer(url.replace("&schema=orders", ""), size=SESSIONS) as pooled:
        engine = create_async_engine(make_url(pooled).set(drivername="postgresql+psycopg"))
        try:
            async with SqlView(engine, NUMBER) as view:
                projection = inserting(journal, view, batch=2)
                async with projection.running():
                    await projection.wait_for(await persist(journal, *range(20)), timeout=PATIENCE_SECONDS)
                    await projection.rebuild()
                    await projection.wait_for(await persist(journal, 20), timeout=PATIENCE_SECONDS)
                for _ in range(8):  # psycopg would prepare the query after five uses
                    assert await numbers(view) == list(range(21))
                    async with view.reading() as reader:
                        assert (
                            await reader.exec_driver_sql("SHOW transaction_isolation")
                        ).scalar() == "repeatable read"
                assert await view.fetch("SHOW default_transaction_isolation") == [("read committed",)]
                assert in_each_session(pooled, SESSIONS, LEFT_IN_SESSION) == [[]] * SESSIONS
        finally:
            await engine.dispose()


@pytest.mark.parametrize("sessions", [1, 2])
async def test_a_rebuild_with_too_few_sessions_is_refused(postgres_url, journal, monkeypatch, sessions):
    monkeypatch.setattr("calliope.domain.views.engines.postgres.SESSION_SECONDS", 0.5)
    await persist(journal, 1, 2)
    with database(postgres_url) as url, pgbouncer(url.replace("&schema=orders", ""), size=sessions) as pooled:
        async with SqlView(pooled, NUMBER) as view:
            projection = inserting(journal, view)
            await projection.catch_up()
            with anyio.fail_after(PATIENCE_SECONDS), pytest.raises(ProjectionError, match="needs three sessions"):
                await projection.rebuild()
            await persist(journal, 3)
            await projection.catch_up()
            assert await numbers(view) == [1, 2, 3]


async def test_workers_that_wait_for_a_rebuild_leave_it_the_sessions(postgres_url: str, journal: Journal) -> None:
    async def rebuild() -> None:
        async with SqlView(engine, NUMBER) as view:
            await inserting(journal, view).rebuild()
            assert await numbers(view) == [1, 2]

    await persist(journal, 1, 2)
    with database(postgres_url) as url, pgbouncer(url.replace("&schema=orders", ""), size=SESSIONS) as pooled:
        engine = create_async_engine(make_url(pooled).set(drivername="postgresql+psycopg"))
        try:
            with anyio.fail_after(PATIENCE_SECONDS):
                async with anyio.create_task_group() as tasks:
                    for _ in range(SESSIONS + 1):
                        tasks.start_soon(rebuild)
        finally:
            await engine.dispose()
