"""The transaction of a batch ends early: a handler commits or rolls back, or SQLite does."""

import asyncio
import sqlite3
from contextlib import AsyncExitStack, closing, nullcontext, suppress

import anyio
import pytest
from sqlalchemy import event, text
from sqlalchemy.exc import IntegrityError, InvalidRequestError
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from calliope import Journal
from calliope.domain import Projection, ProjectionParkedError, SqlView
from calliope.flow import Backoff
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import Place
from tests.integration.reaching.test_costs import INSERT, SOLD, UPDATE, insert, order, sales
from tests.outboxes import Placed

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

LOG = "CREATE TABLE IF NOT EXISTS sold (n INTEGER, note TEXT)"
ONCE = "CREATE TABLE IF NOT EXISTS once (n INTEGER PRIMARY KEY)"
CONFLICT = "INSERT OR ROLLBACK INTO once VALUES (1), (1)"
SQLITE = ["path", "engine", "autocommit"]

in_sqlite = pytest.mark.parametrize("view", SQLITE, indirect=True)


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


@pytest.fixture(params=[*SQLITE, *DRIVERS])
async def view(request, tmp_path):
    options = {"isolation_level": "AUTOCOMMIT"} if request.param == "autocommit" else {}
    database = engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", **options)
    if request.param == "path":
        database = tmp_path / "view.db"
    elif request.param in DRIVERS:
        database = Place(request.getfixturevalue("pair")).url(request.param)
    async with SqlView(database, LOG, ONCE) as opened:
        yield opened
    await engine.dispose()


class Base(DeclarativeBase):
    pass


class Sale(Base):
    __tablename__ = "sale"
    n: Mapped[int] = mapped_column(primary_key=True)


async def numbers(view):
    return [row.n for row in await view.fetch("SELECT n FROM sold ORDER BY n")]


async def driver_of(rows):
    return (await (await rows.connection()).get_raw_connection()).driver_connection


async def test_a_savepoint_before_the_first_write_ends_nothing(journal, view, caplog):
    async def add(record, rows):
        async with (await rows.connection()).begin_nested():
            await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            raise ValueError("no such order")

    await order(journal, [1, 2, 3])
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await sales(journal, view, add).catch_up()
    assert (await numbers(view), "has committed" in caplog.text) == ([1, 2], False)


async def test_a_commit_by_a_handler_is_logged(journal, view, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await (await rows.connection()).commit()
        rows.write(INSERT, n=-record.data.number)

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), caplog.text.count("has committed")) == ([-2, -1, 1, 2], 1)


async def test_a_commit_in_sql_is_no_rollback(journal, view, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await rows.execute("COMMIT")

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), caplog.text.count("has committed")) == ([1, 2], 1)


async def test_a_rollback_by_a_handler_takes_back_only_its_own_event(journal, view, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            await (await rows.connection()).rollback()

    await order(journal, [1, 2, 3, 4])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), caplog.text.count("has called rollback()")) == ([1, 2, 4], 1)


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_commit_after_an_error_loses_no_earlier_event(journal, view):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            with suppress(IntegrityError):
                await rows.execute("INSERT INTO once VALUES (1), (1)")
            await (await rows.connection()).commit()

    await order(journal, [1, 2, 3, 4])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 4]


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


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_a_failed_event_that_another_worker_has_handled_is_not_tried_again(journal, view):
    def insert_two(record, rows):
        if record.data.number == 3:
            raise ValueError("not now")
        insert(record, rows)

    async def add(record, rows):
        if record.data.number == 1:
            with suppress(ProjectionParkedError):
                await sales(journal, view, insert_two).catch_up()
            raise ValueError("a passing error")
        insert(record, rows)

    await order(journal, [1, 2, 3])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 3]


async def test_a_handler_that_commits_or_rolls_back_stores_each_event_once(journal, view):
    async def add(record, rows):
        connection = await rows.connection()
        await rows.execute(INSERT, n=record.data.number)
        await (connection.rollback() if record.data.number == 3 else connection.commit())

    await order(journal, [1, 2, 3, 4])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 4]


async def test_a_commit_after_a_rollback_stores_nothing_of_a_batch_that_is_repeated(journal, view):
    async def add(record, rows):
        connection = await rows.connection()
        if record.data.number == 3:
            await connection.rollback()
        await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            await connection.commit()

    await order(journal, [1, 2, 3, 4])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 3, 4]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("statement", [" rollback;", "/* hidden */ ROLLBACK", "/* */ ABORT AND CHAIN"])
async def test_postgresql_parks_a_handler_that_rolls_back_in_sql(journal, view, statement):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            await rows.execute(statement)

    await order(journal, [1, 2, 3, 4])
    with pytest.raises(ProjectionParkedError, match="must not roll back"):
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_a_handler_that_only_queues_can_write_on_a_second_connection(journal, view):
    async def add(record, rows):
        async with view._writing.begin() as other:
            await other.execute(text("INSERT INTO once VALUES (:n)"), {"n": record.data.number})
        insert(record, rows)

    await order(journal, [1, 2])
    with anyio.fail_after(60):
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


async def test_an_event_counts_once_if_another_worker_handles_it_after_a_rollback(journal, view):
    async def add(record, rows):
        await (await rows.connection()).rollback()
        await sales(journal, view, insert).catch_up()
        insert(record, rows)

    await order(journal, [1])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1]


@in_sqlite
async def test_a_caught_rollback_in_each_event_loses_none(journal, view):
    async def add(record, rows):
        await rows.flush()
        with suppress(IntegrityError):
            await rows.execute(CONFLICT)
        insert(record, rows)

    await order(journal, [1, 2, 3])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 3]


@in_sqlite
async def test_a_caught_rollback_loses_no_table_of_an_earlier_event(journal, view):
    async def add(record, rows):
        with suppress(IntegrityError):
            await rows.execute("CREATE TABLE later (n)" if record.data.number == 1 else CONFLICT)

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert await view.fetch("SELECT count(*) FROM later") == [(0,)]


@pytest.mark.parametrize("view", ["path", "engine"], indirect=True)
async def test_a_rollback_on_the_connection_of_the_driver_is_noticed(journal, view):
    async def add(record, rows):
        await rows.execute(INSERT, n=1)
        driver = await driver_of(rows)
        with suppress(sqlite3.IntegrityError):
            await driver.execute(CONFLICT)
        await driver.execute(INSERT, {"n": 2})

    await order(journal, [1])
    with pytest.raises(ProjectionParkedError, match="Use ABORT"):
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == []


@pytest.mark.parametrize("keeps_connection", [False, True])
@pytest.mark.parametrize("has_engine", [False, True])
async def test_a_caught_error_that_rolls_sqlite_back_loses_no_other_event(
    journal, tmp_path, has_engine, keeps_connection
):
    async def add(record, rows):
        connection = await rows.connection()

        def run(statement, **values):
            return (
                connection.execute(text(statement), values) if keeps_connection else rows.execute(statement, **values)
            )

        try:
            await run(INSERT, n=record.data.number)
        except IntegrityError:
            await run(UPDATE, n=record.data.number, more="!")

    await order(journal, [1, 2, 3, 3, 4])
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db")
    table = SOLD.replace("KEY", "KEY ON CONFLICT ROLLBACK")
    async with SqlView(engine if has_engine else tmp_path / "view.db", table) as view:
        projection = Projection("sold", journal, view)
        projection.on(Placed)(add)
        await projection.catch_up()
        assert await view.fetch("SELECT * FROM sold") == [(1, "100%"), (2, "100%"), (3, "100%!"), (4, "100%")]
    await engine.dispose()


async def test_a_caught_rollback_of_an_events_own_writes_parks_it(journal, tmp_path):
    async def add(record, rows):
        await rows.execute(INSERT, n=1)
        with suppress(IntegrityError):
            await rows.execute(INSERT, n=1)

    await order(journal, [1])
    async with SqlView(tmp_path / "view.db", SOLD.replace("KEY", "KEY ON CONFLICT ROLLBACK")) as view:
        with pytest.raises(ProjectionParkedError, match="Use ABORT"):
            await sales(journal, view, add).catch_up()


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
        with closing(sqlite3.connect(view._file(), timeout=0)) as other, other:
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


@pytest.mark.parametrize("kind", [str, text])
async def test_a_queued_commit_is_logged(journal, view, kind, caplog):
    def add(record, rows):
        insert(record, rows)
        rows.write(kind("COMMIT"))

    await order(journal, [1, 2, 3])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), caplog.text.count("has committed")) == ([1, 2, 3], 1)


async def test_a_queued_rollback_parks_its_event(journal, view):
    def add(record, rows):
        insert(record, rows)
        if record.data.number == 3:
            rows.write("/* no */ ROLLBACK")

    await order(journal, [1, 2, 3, 4])
    with pytest.raises(ProjectionParkedError):
        await sales(journal, view, add).catch_up()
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


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_an_application_can_detach_all_databases(journal, view):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)

    def detach(driver, *_):
        with suppress(sqlite3.OperationalError):
            driver.cursor().execute("DETACH calliope_marks")

    event.listen(view._writing.sync_engine, "checkout", detach)
    for number in range(1, 7):
        await order(journal, [number])
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("writes_again", [False, True])
async def test_a_commit_through_the_driver_stores_each_event_once(journal, view, writes_again, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await (await rows.connection()).run_sync(lambda connection: connection.connection.commit())
        if writes_again:
            await rows.execute(INSERT, n=-record.data.number)

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert (await numbers(view), caplog.text.count("has committed")) == ([-2, -1] * writes_again + [1, 2], 1)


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


@pytest.mark.parametrize("options", [{}, {"isolation_level": "AUTOCOMMIT"}])
async def test_new_workers_agree_on_the_id_and_the_build_of_their_view(tmp_path, options):
    engine, found = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", **options), set()

    async def start(view):
        await view.claim("sold")
        found.add((await view.view_id("sold", create=True), await view.build("sold")))

    async with AsyncExitStack() as stack:
        views = [await stack.enter_async_context(SqlView(engine, LOG)) for _ in range(4)]
        async with anyio.create_task_group() as tasks:
            for view in views:
                tasks.start_soon(start, view)
    await engine.dispose()
    assert len(found) == 1


@pytest.mark.parametrize("end", ["commit", "rollback"])
async def test_an_object_can_be_added_after_the_end_of_the_transaction(journal, view, end):
    async def add(record, rows):
        await getattr(await rows.connection(), end)()
        rows.add(Sale(n=record.data.number))

    await order(journal, [1, 2])
    async with SqlView(view.path or view._writing, Sale) as of_objects:
        await sales(journal, of_objects, add).catch_up()
        assert await of_objects.fetch("SELECT n FROM sale ORDER BY n") == [(1,), (2,)]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("table", ["sold", "audit"])
async def test_a_rebuild_refuses_a_handler_that_names_the_schema_of_its_own_table(journal, view, table):
    def add(record, rows):
        rows.write(f"INSERT INTO {schema}.{table} (n) VALUES (:n)", n=record.data.number)
        insert(record, rows)

    async with view._writing.begin() as connection:
        schema = await connection.scalar(text("SELECT current_schema()"))
        await connection.execute(text("CREATE TABLE audit (n INTEGER)"))
    await order(journal, [1, 2])
    await sales(journal, view, insert).catch_up()
    with pytest.raises(ProjectionParkedError, match="without a schema") if table == "sold" else nullcontext():
        await sales(journal, view, add).rebuild()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
@pytest.mark.parametrize("how", ["commits", "defers", "reads"])
async def test_a_rebuild_notices_other_ways_to_a_table_in_use(journal, view, how, caplog):
    async def add(record, rows):
        await rows.execute(statements[how], n=record.data.number)
        if how == "commits":
            await (await rows.connection()).commit()

    async with view._writing.begin() as connection:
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


@in_sqlite
@pytest.mark.parametrize("first", ["SELECT 1", "DELETE FROM once"])
@pytest.mark.parametrize("has_connection", [False, True])
async def test_statements_of_several_tasks_are_part_of_the_batch(journal, view, first, has_connection):
    async def add(record, rows):
        run = (await rows.connection() if has_connection else rows).execute
        await asyncio.gather(run(text(first)), run(text(f"INSERT INTO sold (n) VALUES ({record.data.number})")))
        if record.data.number == 3:
            raise ValueError("no such order")

    await order(journal, [1, 2, 3])
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("view", ["engine"], indirect=True)
async def test_a_streamed_result_and_a_queued_pragma_leave_the_file_to_others(journal, view):
    async def add(record, rows):
        if record.data.number == 1:
            async with (await rows.connection()).stream(text("SELECT * FROM sold")) as result:
                await result.all()
        with closing(sqlite3.connect(view._file(), timeout=0)) as other, other:
            other.execute("INSERT INTO once VALUES (?)", [record.data.number])
        rows.write("PRAGMA foreign_keys = ON")
        insert(record, rows)

    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2]


async def test_reads_of_several_tasks_see_all_queued_writes(journal, view):
    async def add(record, rows):
        for number in (1, 2, 3):
            rows.write(f"INSERT INTO once VALUES ({number})")
        for found in await asyncio.gather(*[rows.execute("SELECT count(*) FROM once") for _ in range(2)]):
            rows.write(INSERT, n=found.scalar())

    await order(journal, [1])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [3, 3]


@in_sqlite
@pytest.mark.parametrize("has_connection", [False, True])
async def test_a_task_that_outlives_its_failed_handler_stores_nothing(journal, view, has_connection):
    async def store(run):
        while True:
            await run(text("INSERT INTO sold (n) VALUES (1)"))

    async def add(record, rows):
        tasks.append(asyncio.create_task(store((await rows.connection() if has_connection else rows).execute)))
        for _ in tasks:  # each attempt fails at another moment
            await asyncio.sleep(0)
        raise ValueError("no such order")

    tasks = []
    await order(journal, [1])
    projection = Projection("sold", journal, view, attempts=40, backoff=Backoff(0.001, 0.001))
    projection.on(Placed)(add)
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await projection.catch_up()
    errors = await asyncio.gather(*tasks, return_exceptions=True)
    assert (await numbers(view), all(isinstance(each, InvalidRequestError) for each in errors)) == ([], True)


@pytest.mark.parametrize("view", DRIVERS, indirect=True)
async def test_a_rebuild_with_locks_that_change_nothing_in_use_goes_through(journal, view, caplog):
    def add(record, rows):
        rows.add(Sale(n=record.data.number))

    def remove(record, rows):
        rows.write("DELETE FROM shop WHERE n = 7")
        insert(record, rows)

    await order(journal, [1])
    async with SqlView(view._writing, Sale) as of_objects:
        async with view._writing.begin() as connection:
            for statement in (
                "CREATE FUNCTION sales() RETURNS bigint BEGIN ATOMIC SELECT count(*) FROM sale; END",
                "CREATE TABLE shop (n INTEGER PRIMARY KEY)",
                "INSERT INTO shop VALUES (7)",
                "ALTER TABLE once ADD FOREIGN KEY (n) REFERENCES shop ON DELETE CASCADE",
            ):
                await connection.execute(text(statement))
        projection = Projection("objects", journal, of_objects)
        projection.on(Placed)(add)
        await projection.rebuild()
    assert not caplog.text
    await sales(journal, view, remove).rebuild()
    assert await numbers(view) == [1]
