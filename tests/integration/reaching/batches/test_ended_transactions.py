"""The transaction of a batch ends early: a handler commits or rolls back, or SQLite does."""

from contextlib import suppress

import anyio
import pytest
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import Projection, ProjectionParkedError, SqlView
from tests.helpers.outboxes import Placed
from tests.integration.reaching.batches.parts import CONFLICT, Sale, in_sqlite, numbers
from tests.integration.reaching.orders import INSERT, SOLD, UPDATE, insert, order, sales
from tests.integration.reaching.parts import DRIVERS

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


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


async def test_a_commit_in_sql_is_logged_although_its_handler_fails(journal, view, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await rows.execute("COMMIT")
        raise ValueError("no such order")

    await order(journal, [1])
    with pytest.raises(ProjectionParkedError, match="no such order"):
        await sales(journal, view, add).catch_up()
    assert caplog.text.count("has committed") == 1


async def test_a_commit_in_sql_is_logged_although_its_handler_is_cancelled(journal, view, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        await rows.execute("COMMIT")
        scope.cancel()
        await anyio.sleep_forever()

    await order(journal, [1])
    with anyio.CancelScope() as scope:
        await sales(journal, view, add).catch_up()
    assert caplog.text.count("has committed") == 1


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
@pytest.mark.parametrize("statement", [" rollback;", "/* hidden */ ROLLBACK"])
async def test_a_rollback_in_sql_is_logged_and_costs_only_its_event(journal, view, statement, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=record.data.number)
        if record.data.number == 3:
            await rows.execute(statement)

    await order(journal, [1, 2, 3, 4])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 4]
    assert caplog.text.count("takes back all changes of its event") == 1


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


async def test_a_caught_rollback_of_an_events_own_writes_is_logged(journal, tmp_path, caplog):
    async def add(record, rows):
        await rows.execute(INSERT, n=1)
        with suppress(IntegrityError):
            await rows.execute(INSERT, n=1)

    await order(journal, [1])
    async with SqlView(tmp_path / "view.db", SOLD.replace("KEY", "KEY ON CONFLICT ROLLBACK")) as view:
        await sales(journal, view, add).catch_up()
    assert caplog.text.count("takes back all changes of its event") == 1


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


@pytest.mark.parametrize("end", ["commit", "rollback"])
async def test_an_object_can_be_added_after_the_end_of_the_transaction(journal, view, end):
    async def add(record, rows):
        await getattr(await rows.connection(), end)()
        rows.add(Sale(n=record.data.number))

    await order(journal, [1, 2])
    async with SqlView(view.path or view._connections.writing(), Sale) as of_objects:
        await sales(journal, of_objects, add).catch_up()
        assert await of_objects.fetch("SELECT n FROM sale ORDER BY n") == [(1,), (2,)]
