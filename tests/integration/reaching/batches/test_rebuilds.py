"""A rebuild on PostgreSQL must leave the tables in use alone."""

from contextlib import nullcontext

import pytest
from sqlalchemy import text

from calliope.domain import Projection, ProjectionParkedError, SqlView
from tests.helpers.outboxes import Placed
from tests.integration.reaching.batches.parts import Sale, numbers
from tests.integration.reaching.orders import INSERT, insert, order, sales
from tests.integration.reaching.parts import DRIVERS

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_rebuild_refuses_a_handler_that_resets_the_search_path(journal, view):
    async def add(record, rows):
        await rows.execute("SET LOCAL search_path TO DEFAULT")
        insert(record, rows)

    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="search path"):
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("statement", ["COMMIT", "RESET ALL", "SELECT set_config('search_path', NULL, true)"])
async def test_a_rebuild_refuses_a_queued_statement_that_ends_its_search_path(journal, view, statement):
    def add(record, rows):
        rows.write(statement)
        insert(record, rows)

    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="search path"):
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("end", ["commit", "rollback"])
async def test_a_rebuild_refuses_the_driver_after_the_end_of_a_transaction(journal, view, end):
    def write(connection):
        getattr(connection, end)()
        connection.connection.cursor().execute("INSERT INTO sold (n) VALUES (7)")

    async def add(record, rows):
        await (await rows.connection()).run_sync(write)

    await order(journal, [1])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="search path"):
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("statement", ["COMMIT", "/* hidden */ COMMIT"])
async def test_a_rebuild_refuses_a_commit_in_sql_which_would_end_its_search_path(journal, view, statement):
    async def add(record, rows):
        await rows.execute(statement)
        await rows.execute(INSERT, n=record.data.number)

    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="search path"):
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("table", ["sold", "audit"])
async def test_a_rebuild_refuses_a_handler_that_writes_outside_its_copy(journal, view, table):
    def add(record, rows):
        rows.write(f"INSERT INTO {schema}.{table} (n) VALUES (:n)", n=record.data.number)
        insert(record, rows)

    async with view._connections.writing().begin() as connection:
        schema = await connection.scalar(text("SELECT current_schema()"))
        await connection.execute(text("CREATE TABLE audit (n INTEGER)"))
    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="without a schema" if table == "sold" else "not among the def"):
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("how", ["commits", "defers", "reads"])
async def test_a_rebuild_notices_other_ways_to_a_table_in_use(journal, view, how, caplog):
    async def add(record, rows):
        await rows.execute(statements[how], n=record.data.number)
        if how == "commits":
            await (await rows.connection()).commit()

    async with view._connections.writing().begin() as connection:
        schema = await connection.scalar(text("SELECT current_schema()"))
        body = f"BEGIN INSERT INTO {schema}.sold VALUES (NEW.n); RETURN NULL; END"
        for statement in (
            "TABLE audit (n INTEGER)",
            f"FUNCTION copy() RETURNS trigger LANGUAGE plpgsql AS '{body}'",
            "CONSTRAINT TRIGGER copy AFTER INSERT ON audit INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION copy()",
        ):
            await connection.execute(text(f"CREATE {statement}"))
    statements = {
        "commits": f"INSERT INTO {schema}.sold VALUES (:n)",
        "defers": "INSERT INTO audit VALUES (:n)",
        "reads": f"INSERT INTO sold SELECT * FROM {schema}.sold WHERE n = :n",
    }
    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    for _ in range(2):
        with nullcontext() if how == "reads" else pytest.raises(ProjectionParkedError, match="without a schema"):
            await sales(journal, view, add).rebuild()
    assert (await numbers(view), caplog.text.count("has read or altered")) == ([1, 2], 2 if how == "reads" else 0)


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_rebuild_with_locks_that_change_nothing_in_use_goes_through(journal, view, caplog):
    def add(record, rows):
        rows.add(Sale(n=record.data.number))

    await order(journal, [1])
    async with SqlView(view._connections.writing(), Sale) as of_objects:
        async with view._connections.writing().begin() as connection:
            function = "CREATE FUNCTION sales() RETURNS bigint BEGIN ATOMIC SELECT count(*) FROM sale; END"
            await connection.execute(text(function))
        projection = Projection("objects", journal, of_objects)
        projection.on(Placed)(add)
        await projection.rebuild()
    assert not caplog.text


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_rebuild_warns_if_it_empties_a_table_outside_its_view(journal, view, caplog):
    async with view._connections.writing().begin() as connection:
        await connection.execute(text("CREATE TABLE cache (n INTEGER)"))
    await order(journal, [1])
    await sales(journal, view, lambda record, rows: rows.write("TRUNCATE cache")).rebuild()
    assert caplog.text.count(".cache', which is not among the definitions") == 1
