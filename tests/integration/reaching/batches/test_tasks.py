"""A handler sends statements from several tasks."""

import asyncio
import threading
from contextlib import suppress

import pytest
from sqlalchemy import select, text
from sqlalchemy.exc import InvalidRequestError

from calliope.domain import Projection, ProjectionParkedError, SqlView
from calliope.flow import Backoff
from tests.helpers.outboxes import Placed
from tests.integration.reaching.batches.parts import Sale, in_sqlite, numbers
from tests.integration.reaching.orders import INSERT, insert, order, sales

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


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


@pytest.mark.parametrize("steps", range(4))
async def test_a_task_that_outlives_its_handler_does_not_send_the_queue_again(journal, view, steps):
    async def read(rows):
        for _ in range(steps):
            await asyncio.sleep(0)
        await rows.execute("SELECT 1")

    def add(record, rows):
        insert(record, rows)
        rows.write("INSERT INTO sold (n) VALUES (0)")
        if record.data.number == 2:
            tasks.append(asyncio.create_task(read(rows)))

    tasks = []
    await order(journal, [1, 2])
    await sales(journal, view, add).catch_up()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert await numbers(view) == [0, 0, 1, 2]


@pytest.mark.parametrize("view", ["path", "engine", "psycopg"], indirect=True)
async def test_objects_refuse_several_tasks_at_once(journal, view):
    async def add(record, rows):
        rows.add(Sale(n=1))
        await asyncio.gather(rows.get(Sale, 1), rows.get(Sale, 2), return_exceptions=True)

    await order(journal, [1])
    async with SqlView(view.path or view._connections.writing(), Sale) as of_objects:
        with pytest.raises(ProjectionParkedError, match="one task at a time"):
            await sales(journal, of_objects, add).catch_up()
        assert await of_objects.fetch("SELECT n FROM sale") == []


@pytest.mark.parametrize(
    ("busy", "change"), [("stores", "assignment"), ("loads", "assignment"), ("loads", "in place"), ("loads", "awaited")]
)
@pytest.mark.parametrize("view", ["path", "engine", "psycopg"], indirect=True)
async def test_a_change_beside_the_work_of_another_task_is_stored_or_refused(journal, view, busy, change):
    async def meddle(sale):
        with suppress(InvalidRequestError):
            if change == "assignment":
                sale.notes = ["a", "b"]
            else:
                (await sale.awaitable_attrs.notes if change == "awaited" else sale.notes).append("b")

    async def add(record, rows):
        rows.add(Sale(n=1, notes=[]))
        (sale := await rows.get(Sale, 1)).notes = ["a"]
        if busy == "loads":
            await rows.flush()
        await asyncio.gather(rows.get(Sale, 1), meddle(sale), return_exceptions=True)

    await order(journal, [1])
    async with SqlView(view.path or view._connections.writing(), Sale) as of_objects:
        try:
            await sales(journal, of_objects, add).catch_up()
        except ProjectionParkedError:
            assert await of_objects.fetch("SELECT n FROM sale") == []
        else:
            assert (await of_objects.get(Sale, 1)).notes == ["a", "b"]


@pytest.mark.parametrize("has_connection", [False, True])
@pytest.mark.parametrize("steps", range(1, 4))
async def test_a_task_group_may_cancel_several_statements(journal, view, has_connection, steps):
    async def check():
        for _ in range(steps):
            await asyncio.sleep(0)
        if len(calls) == 2:
            raise ValueError("the service is away")

    async def add(record, rows):
        calls.append(None)
        run = (await rows.connection() if has_connection else rows).execute
        await run(text("DELETE FROM once"))
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(run(text(f"INSERT INTO sold (n) VALUES ({record.data.number})")))
            group.create_task(check())

    calls = []
    await order(journal, [1, 2])
    projection = Projection("sold", journal, view, backoff=Backoff(0.001, 0.001))
    projection.on(Placed)(add)
    await projection.catch_up()
    assert await numbers(view) == [1, 1, 1, 2, 2, 2]


@pytest.mark.parametrize("view", ["path", "engine", "psycopg"], indirect=True)
async def test_the_refusal_in_a_task_group_is_the_error_of_the_event(journal, view):
    async def change(rows, sale):
        sale.notes = []
        await rows.flush()

    async def add(record, rows):
        rows.write("INSERT INTO sale (n) VALUES (1), (2), (3)")
        found = await rows.fetch(select(Sale))
        async with asyncio.TaskGroup() as group:
            for sale in found:
                group.create_task(change(rows, sale))

    await order(journal, [1])
    async with SqlView(view.path or view._connections.writing(), Sale) as of_objects:
        with pytest.raises(ProjectionParkedError) as parked:
            await sales(journal, of_objects, add).catch_up()
    assert "one task at a time" in str(parked.value.__cause__.exceptions[0])


@pytest.mark.parametrize("steps", range(3))
async def test_a_batch_that_fails_during_the_statement_of_another_task_is_repeated(journal, view, steps):
    async def check():
        for _ in range(steps):
            await asyncio.sleep(0)
        if len(calls) == 2:
            raise ValueError("the service is away")

    async def add(record, rows):
        calls.append(None)
        await asyncio.gather(rows.execute(f"INSERT INTO sold (n) SELECT {record.data.number} {slowly}"), check())

    calls, slowly = [], "" if view._connections.file() else "FROM pg_sleep(0.05)"
    await order(journal, [1, 2])
    projection = Projection("sold", journal, view, backoff=Backoff(0.001, 0.001))
    projection.on(Placed)(add)
    await projection.catch_up()
    assert await numbers(view) == [1, 2]


@pytest.mark.parametrize("statements", [1, 2])
async def test_a_batch_that_fails_while_another_task_sends_a_long_queue_is_repeated(journal, view, statements):
    async def add(record, rows):
        await asyncio.gather(*tasks, return_exceptions=True)
        for number in range(300):
            rows.write(INSERT + " " * (number % statements), n=record.data.number)
        if record.data.number == 2 and not tasks:
            tasks.append(asyncio.create_task(rows.execute("SELECT 1")))
            await asyncio.sleep(0)
            raise ValueError("the service is away")

    tasks = []
    await order(journal, [1, 2])
    projection = Projection("sold", journal, view, backoff=Backoff(0.001, 0.001))
    projection.on(Placed)(add)
    await projection.catch_up()
    assert await view.fetch("SELECT n, count(*) FROM sold GROUP BY n ORDER BY n") == [(1, 300), (2, 300)]


@pytest.mark.parametrize("view", ["psycopg2"], indirect=True)
async def test_a_rollback_does_not_overtake_a_statement_whose_thread_is_late(journal, view):
    class LateValue:  # psycopg2 adapts it in the worker thread, before it locks the connection
        def __conform__(self, protocol):
            return self

        def getquoted(self):
            has_begun.set()
            is_repeated.wait(0.5)  # in vain, if the rollback waits for this statement
            return b"1"

    async def add(record, rows):
        if not tasks:
            connection = await rows.connection()
            sending = connection.exec_driver_sql("INSERT INTO sold (n) VALUES (%s)", (LateValue(),))
            tasks.append(asyncio.create_task(sending))
            assert await asyncio.to_thread(has_begun.wait, 60)
            raise ValueError("the service is away")
        is_repeated.set()
        await asyncio.gather(*tasks, return_exceptions=True)
        await rows.execute(INSERT, n=record.data.number)

    tasks, has_begun, is_repeated = [], threading.Event(), threading.Event()
    await order(journal, [1])
    projection = Projection("sold", journal, view, backoff=Backoff(0.001, 0.001))
    projection.on(Placed)(add)
    await projection.catch_up()
    assert (has_begun.is_set(), await numbers(view)) == (True, [1])


@in_sqlite
async def test_writes_after_a_lost_connection_are_part_of_the_batch(journal, view):
    async def add(record, rows):
        calls.append(connection := await rows.connection())
        if len(calls) in (1, 3):
            await connection.invalidate()  # as a cancelled statement does
            await connection.rollback()
        await rows.execute(INSERT, n=record.data.number)

    calls = []
    await order(journal, [1, 2, 3])
    await sales(journal, view, add).catch_up()
    assert await numbers(view) == [1, 2, 3]
