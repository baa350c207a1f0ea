"""When a batch begins its transaction in SQLite, and what it locks."""

import sqlite3
from contextlib import AsyncExitStack, closing, suppress

import anyio
import pytest
from sqlalchemy import event, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import ProjectionParkedError, SqlView
from tests.integration.reaching.batches.parts import CONFLICT, LOG, ONCE, driver_of, in_sqlite, numbers
from tests.integration.reaching.orders import INSERT, insert, order, sales

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_a_handler_that_only_queues_can_write_on_a_second_connection(journal, view):
    async def add(record, rows):
        async with view._connections.writing().begin() as other:
            await other.execute(text("INSERT INTO once VALUES (:n)"), {"n": record.data.number})
        insert(record, rows)

    await order(journal, [1, 2])
    with anyio.fail_after(60):
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize(
    ("view", "has_connection"), [("engine", False), ("engine", True), ("autocommit", False)], indirect=["view"]
)
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT count(*) FROM sold",
        "-- how many?\n/* all */ with each AS (SELECT replace(note, 'a', 'b') FROM sold) SELECT * FROM each",
        "PRAGMA table_info(sold)",
    ],
)
async def test_a_handler_can_write_on_a_second_connection_before_its_batch(journal, view, statement, has_connection):
    async def add(record, rows):
        await (await rows.connection() if has_connection else rows).execute(text(statement))
        with closing(sqlite3.connect(view._connections.file(), timeout=0)) as other, other:
            other.execute("INSERT INTO once VALUES (1)")
        insert(record, rows)

    await order(journal, [1])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), await view.fetch("SELECT n FROM once")) == ([1], [(1,)])


@in_sqlite
@pytest.mark.parametrize(
    "statement",
    [
        "/* SELECT */ INSERT INTO once VALUES (2)",
        "-- SELECT\nDELETE FROM once",
        "WITH two AS (SELECT 2)\nreplace into once SELECT * FROM two",
        "DROP TABLE IF EXISTS once",
    ],
)
async def test_the_first_write_of_a_failed_event_is_taken_back(journal, view, statement):
    async def add(record, rows):
        if record.data.number == 1:
            rows.write("INSERT INTO once VALUES (1)")
            return
        await rows.execute("SELECT 1")
        await rows.execute(statement)
        raise ValueError("no such order")

    await order(journal, [1, 2])
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await sales(journal, view, add).catch_up()
    assert await view.fetch("SELECT n FROM once") == [(1,)]


@pytest.mark.parametrize("view", ["engine", "autocommit"], indirect=True)
async def test_an_event_counts_once_if_another_worker_handles_it_after_a_read(journal, view):
    async def add(record, rows):
        await rows.execute("SELECT 1")
        await sales(journal, view, insert).catch_up()
        await rows.execute(INSERT, n=record.data.number)

    await order(journal, [1])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1]


@pytest.mark.parametrize("view", ["engine"], indirect=True)
@pytest.mark.parametrize("how", ["queue", "execute", "connection"])
async def test_a_handler_can_turn_on_foreign_keys(journal, view, how):
    async def add(record, rows):
        if how == "queue":
            rows.write("PRAGMA foreign_keys = ON")
        else:
            await (rows if how == "execute" else await rows.connection()).execute(text("PRAGMA foreign_keys = ON"))
        rows.write("INSERT INTO sold (n) SELECT * FROM pragma_foreign_keys")

    await order(journal, [7])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1]


@in_sqlite
async def test_a_handler_can_choose_where_sqlite_sorts(journal, view):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await rows.execute(f"PRAGMA temp_store = {record.data.number}")

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


async def test_an_engine_that_forbids_attached_databases_is_guarded_too(journal, tmp_path):
    async def add(record, rows):
        with suppress(IntegrityError):
            await rows.execute(INSERT if record.data.number == 1 else CONFLICT, n=1)

    def forbid(driver, _):
        driver.run_async(lambda own: own._execute(own._conn.setlimit, sqlite3.SQLITE_LIMIT_ATTACHED, 0))

    await order(journal, [1, 2])
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db")
    event.listen(engine.sync_engine, "connect", forbid)
    async with SqlView(engine, LOG, ONCE) as view:
        await sales(journal, view, add).catch_up()
        assert await numbers(view) == [1]
    await engine.dispose()


@in_sqlite
@pytest.mark.parametrize("reads", [False, True])
async def test_a_write_through_the_driver_is_part_of_the_batch(journal, view, reads, caplog):
    async def add(record, rows):
        driver = await driver_of(rows)
        if reads:
            await rows.execute("SELECT * FROM sold")
        await driver.execute(INSERT, {"n": record.data.number})
        if record.data.number == 2:
            raise ValueError("no such order")

    await order(journal, [1, 2])
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await sales(journal, view, add).catch_up()
    assert (await numbers(view), "has committed" in caplog.text) == ([1], False)


@in_sqlite
@pytest.mark.parametrize("kind", ["TEMP TABLE", "TABLE"])
async def test_a_table_of_a_failed_batch_does_not_stay(journal, view, kind):
    async def add(record, rows):
        await rows.execute(f"CREATE {kind} IF NOT EXISTS work AS SELECT {record.data.number} AS n")
        await rows.execute("INSERT INTO sold (n) SELECT n FROM work")
        await rows.execute("DROP TABLE work")
        if record.data.number == 1:
            raise ValueError("no such order")

    await order(journal, [1, 2])
    projection = sales(journal, view, add)
    with pytest.raises(ProjectionParkedError) as parked:
        await projection.catch_up()
    await projection.skip(parked.value.position)
    await projection.catch_up()
    assert await numbers(view) == [2]


@pytest.mark.parametrize("has_read", [False, True])
async def test_a_batch_locks_no_file_that_its_engine_attaches(journal, tmp_path, has_read):
    async def add(record, rows):
        if has_read:
            await rows.execute("SELECT * FROM sold")
        insert(record, rows)

    await order(journal, [1])
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db")
    attach = ("ATTACH ? AS app", [str(tmp_path / "app.db")])
    event.listen(engine.sync_engine, "connect", lambda driver, _: driver.cursor().execute(*attach))
    with closing(sqlite3.connect(tmp_path / "app.db")) as application, anyio.fail_after(60):
        application.execute("BEGIN IMMEDIATE")
        async with SqlView(engine, LOG) as view:
            await sales(journal, view, add).catch_up()
            assert await numbers(view) == [1]
    await engine.dispose()


@pytest.mark.parametrize("options", [{}, {"isolation_level": "AUTOCOMMIT"}])
async def test_new_workers_agree_on_the_id_of_their_view(tmp_path, options):
    engine, found = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", **options), set()

    async def start(view):
        await view._claim("sold")
        found.add(await view._view_id("sold", create=True))

    async with AsyncExitStack() as stack:
        views = [await stack.enter_async_context(SqlView(engine, LOG)) for _ in range(4)]
        async with anyio.create_task_group() as tasks:
            for view in views:
                tasks.start_soon(start, view)
    await engine.dispose()
    assert len(found) == 1


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_a_streamed_result_and_a_queued_pragma_leave_the_file_to_others(journal, view):
    async def add(record, rows):
        if record.data.number == 1:
            async with (await rows.connection()).stream(text("SELECT * FROM sqlite_master")) as result:
                await result.all()
        with closing(sqlite3.connect(view._connections.file(), timeout=0)) as other, other:
            other.execute("INSERT INTO once VALUES (?)", [record.data.number])
        rows.write("PRAGMA foreign_keys = ON")
        insert(record, rows)

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]
