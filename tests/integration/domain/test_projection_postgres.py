"""A projection into PostgreSQL: created by several sessions at once, and rebuilt while the old view is still used."""

from collections.abc import AsyncIterator
from contextlib import suppress

import anyio
import pytest
from sqlalchemy import Column, Integer, MetaData, Table
from sqlalchemy.ext.asyncio import AsyncEngine

from calliope import Journal, RecordedEvent
from calliope.domain import Projection, ProjectionError
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines.postgres import schema_beside
from tests.integration.domain.numbers_in_postgres import (
    INSERT,
    NUMBER,
    PATIENCE_SECONDS,
    Counted,
    inserting,
    numbers,
    persist,
)
from tests.integration.domain.view_engines import DRIVERS, engine_for, engine_in_new_schema, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


NOTE = (
    "CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql"
    " AS $$ BEGIN INSERT INTO log VALUES (new.n); RETURN new; END $$"
)


@pytest.fixture(params=DRIVERS)
def url(request: pytest.FixtureRequest, postgres_url: str) -> str:
    return with_driver(postgres_url, request.param)


@pytest.fixture
async def engine(url: str) -> AsyncIterator[AsyncEngine]:
    async with engine_in_new_schema(url) as engine:
        yield engine


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as journal:
        yield journal


async def schema_of(engine: AsyncEngine) -> str:
    async with engine.connect() as connection:
        return str((await connection.exec_driver_sql("SELECT current_schema()")).scalar_one())


async def is_being_rebuilt(engine: AsyncEngine) -> bool:
    """Return whether there is a schema in which the view is rebuilt, or one that a rebuild has left."""
    schema = schema_beside(await schema_of(engine), "numbers")
    async with engine.connect() as connection:
        return (await connection.exec_driver_sql(f"SELECT to_regnamespace('{schema}')")).scalar_one() is not None


async def test_several_sessions_make_the_same_view_at_once(engine: AsyncEngine) -> None:
    table = Table("total", MetaData(), Column("n", Integer, index=True))

    async def define() -> None:
        async with SqlView(engine, NUMBER, "CREATE INDEX IF NOT EXISTS by_n ON number (n)", table):
            pass

    async with anyio.create_task_group() as tasks:
        for _ in range(8):
            tasks.start_soon(define)


async def test_two_runners_of_one_projection_count_each_event_once(engine: AsyncEngine, journal: Journal) -> None:
    await persist(journal, *range(60))
    async with SqlView(engine, NUMBER) as view, SqlView(engine, NUMBER) as other_view:
        one, other = inserting(journal, view, batch=7), inserting(journal, other_view, batch=5)
        async with one.running(), other.running():
            position = await persist(journal, *range(60, 120))
            await one.wait_for(position, timeout=PATIENCE_SECONDS)
            await other.wait_for(position, timeout=PATIENCE_SECONDS)
        assert await numbers(view) == list(range(120))


@pytest.mark.parametrize("isolation_level", ["AUTOCOMMIT", "SERIALIZABLE"])
async def test_rows_and_offset_share_a_transaction_whatever_the_engine_does_elsewhere(
    engine: AsyncEngine, journal: Journal, isolation_level: str
) -> None:
    async with SqlView(engine.execution_options(isolation_level=isolation_level), NUMBER) as view:
        with suppress(ZeroDivisionError):
            async with view.transaction("numbers", 0) as batch:
                await batch.view.execute(INSERT, n=1)
                await batch.view.execute(INSERT, n=1 // 0)
        assert await numbers(view) == []


async def test_the_old_view_serves_until_a_rebuild_has_caught_up(engine: AsyncEngine, journal: Journal) -> None:
    definitions = (
        NUMBER,
        "CREATE TABLE IF NOT EXISTS log (n INTEGER)",
        "CREATE OR REPLACE VIEW doubled AS SELECT d FROM number",
        NOTE,
        "CREATE OR REPLACE TRIGGER noted AFTER INSERT ON number FOR EACH ROW EXECUTE FUNCTION note()",
    )
    await persist(journal, *range(200))
    async with SqlView(engine, *definitions) as view:
        projection = inserting(journal, view)
        async with projection.running():
            await projection.wait_for(200, timeout=PATIENCE_SECONDS)
            async with engine.begin() as connection:
                await connection.exec_driver_sql("UPDATE number SET n = -1")  # to be repaired
            async with view.reading() as reader:
                assert (await reader.exec_driver_sql("SELECT max(n) FROM number")).scalar_one() == -1
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(projection.rebuild)
                    for number in range(200, 230):
                        await projection.wait_for(await persist(journal, number), timeout=PATIENCE_SECONDS)
                        assert len(await numbers(view)) >= number
            await projection.wait_for(await persist(journal, 230), timeout=PATIENCE_SECONDS)
        assert await numbers(view) == list(range(231))
        assert [row.n for row in await view.fetch("SELECT n FROM log ORDER BY n")] == list(range(231))
        assert (await view.fetch("SELECT sum(d) AS d FROM doubled"))[0].d == 2 * sum(range(231))
        assert not await is_being_rebuilt(engine)


async def test_a_rebuild_applies_a_changed_definition_and_keeps_grants(engine: AsyncEngine, journal: Journal) -> None:
    await persist(journal, 1, 2, 3)
    async with SqlView(engine, NUMBER) as view:
        await inserting(journal, view).catch_up()
        async with engine.begin() as connection:
            await connection.exec_driver_sql("GRANT SELECT ON number TO PUBLIC")
    changed = NUMBER.replace("n INTEGER NOT NULL", "n INTEGER NOT NULL, m INTEGER NOT NULL")
    async with SqlView(engine, changed) as view:
        projection = inserting(journal, view, "INSERT INTO number (n, m) VALUES (:n, 7)")
        async with view.reading() as reader:
            await reader.exec_driver_sql("SELECT n FROM number")
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(projection.rebuild)
                for _ in range(20):  # while the exchange waits for the reader above, others are served
                    assert await numbers(view) == [1, 2, 3]
                await reader.rollback()
        await persist(journal, 4)
        await projection.catch_up()
        assert [(row.id, row.n, row.m) for row in await view.fetch("SELECT * FROM number ORDER BY id")] == [
            (n, n, 7) for n in (1, 2, 3, 4)
        ]
        granted = "SELECT has_table_privilege('pg_monitor', 'number'::regclass, 'SELECT') AS may"
        assert (await view.fetch(granted))[0].may
        assert not await is_being_rebuilt(engine)


async def test_queries_that_a_driver_has_prepared_outlive_a_changed_definition(
    url: str, engine: AsyncEngine, journal: Journal
) -> None:
    elsewhere = engine_for(url, search_path=await schema_of(engine))
    await persist(journal, 1)
    async with SqlView(engine, NUMBER) as view:
        await inserting(journal, view).catch_up()
    async with SqlView(elsewhere) as reading:
        for changed in (NUMBER.replace("n INTEGER NOT", "m INTEGER, n INTEGER NOT"), NUMBER):
            for _ in range(10):
                assert len(await reading.fetch("SELECT * FROM number")) == 1
            async with SqlView(engine, changed) as view:
                await inserting(journal, view).rebuild()
            assert len(await reading.fetch("SELECT * FROM number")) == 1
    await elsewhere.dispose()


async def test_tables_that_refer_to_one_another_are_rebuilt(engine: AsyncEngine, journal: Journal) -> None:
    definitions = (
        "CREATE TABLE IF NOT EXISTS z_parent (n INTEGER PRIMARY KEY)",
        "CREATE TABLE IF NOT EXISTS child (n INTEGER NOT NULL REFERENCES z_parent)",
    )
    await persist(journal, 1, 2)
    async with SqlView(engine, *definitions) as view:
        projection = Projection("numbers", journal, view)

        @projection.on(Counted)
        def counted(record: RecordedEvent[Counted], rows: SqlTransaction) -> None:
            rows.write("INSERT INTO z_parent VALUES (:n)", n=record.data.n)
            rows.write("INSERT INTO child VALUES (:n)", n=record.data.n)

        await projection.catch_up()
        await projection.rebuild()
        assert len(await view.fetch("SELECT * FROM z_parent JOIN child USING (n)")) == 2


async def test_several_processes_may_rebuild_a_view_at_once(engine: AsyncEngine, journal: Journal) -> None:
    await persist(journal, *range(100))
    engine = engine.execution_options(isolation_level="AUTOCOMMIT")
    async with SqlView(engine, NUMBER) as view, SqlView(engine, NUMBER) as other_view:
        async with anyio.create_task_group() as tasks:
            for each in (view, other_view):
                tasks.start_soon(inserting(journal, each).rebuild)
        assert await numbers(view) == list(range(100))
        assert not await is_being_rebuilt(engine)


async def test_a_rebuild_that_fails_or_is_cancelled_leaves_the_old_view(engine: AsyncEngine, journal: Journal) -> None:
    await persist(journal, *range(100))
    async with SqlView(engine, NUMBER) as view:
        await inserting(journal, view).catch_up()
        reached = anyio.Event()
        slow = Projection("numbers", journal, view, batch=10)

        @slow.on(Counted)
        async def counted(record: RecordedEvent[Counted], rows: SqlTransaction) -> None:
            if record.position == 50:
                reached.set()
                await anyio.sleep_forever()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(slow.rebuild)
            await reached.wait()
            assert await is_being_rebuilt(engine)
            tasks.cancel_scope.cancel()
        assert await numbers(view) == list(range(100))
        assert not await is_being_rebuilt(engine)


@pytest.mark.parametrize(
    "definition",
    [
        "CREATE TABLE IF NOT EXISTS {schema}.number (n INTEGER)",
        'create unlogged table if not exists "{schema}" . number (n INTEGER)',
        Table("number", MetaData(), Column("n", Integer), schema="public"),
    ],
)
async def test_a_view_whose_tables_name_a_schema_is_not_rebuilt_into_itself(
    engine: AsyncEngine, journal: Journal, definition: str | Table
) -> None:
    schema = await schema_of(engine)
    if isinstance(definition, str):
        definition = definition.format(schema=schema)
    async with SqlView(engine, definition) as view:
        with pytest.raises(ValueError, match="names a schema"):
            await inserting(journal, view).rebuild()


async def test_a_role_that_may_not_create_schemas_gets_a_clear_error(
    url: str, engine: AsyncEngine, journal: Journal
) -> None:
    schema = await schema_of(engine)
    async with engine.begin() as connection:
        await connection.exec_driver_sql(f"CREATE ROLE {schema}")
        await connection.exec_driver_sql(f"GRANT ALL ON SCHEMA {schema} TO {schema}")
    modest = engine_for(url, search_path=schema, role=schema)
    async with SqlView(modest, NUMBER) as view:
        with pytest.raises(ProjectionError, match="GRANT CREATE ON DATABASE"):
            await inserting(journal, view).rebuild()
    await modest.dispose()
