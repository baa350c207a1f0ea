"""A statement on a SQLite view that is cancelled leaves no task and no open file."""

import asyncio
import sqlite3
import threading

import anyio
import pytest
from sqlalchemy import event

from calliope.domain.sql_view import SqlView
from calliope.domain.views.engines.sqlite_driver import connect

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.mark.parametrize("is_writer", [False, True])
async def test_every_task_ends_after_a_cancelled_statement(tmp_path, is_writer):
    async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS number (n INTEGER)") as view:
        await view._claim("numbers")
        before = asyncio.all_tasks()
        with anyio.CancelScope() as scope:
            if is_writer:
                async with view.transaction("numbers", 0) as batch:
                    scope.cancel()
                    await batch.view.execute("INSERT INTO number VALUES (1)")
            else:
                async with view.reading() as connection:
                    scope.cancel()
                    await connection.exec_driver_sql("SELECT n FROM number")
        assert scope.cancelled_caught
        with anyio.fail_after(60):
            await asyncio.gather(*(asyncio.all_tasks() - before))
        assert await view.fetch("SELECT n FROM number") == []


async def test_a_task_that_is_cancelled_while_it_returns_its_connection_logs_nothing(tmp_path, caplog):
    async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS number (n INTEGER)") as view:

        async def read():
            async with view.reading() as connection:
                event.listen(connection.sync_engine, "reset", lambda *_: task.cancel(), once=True)

        task = asyncio.create_task(read())
        await asyncio.wait([task])
        assert task.cancelled()
        assert await view.fetch("SELECT n FROM number") == []
    assert not caplog.records


async def test_a_file_is_closed_if_opening_it_is_cancelled(tmp_path, monkeypatch):
    may_open, is_closed, open_file = threading.Event(), threading.Event(), sqlite3.connect

    class Noting(sqlite3.Connection):
        def close(self):
            super().close()
            is_closed.set()

    def open_late(*arguments, **options):
        may_open.wait()
        return open_file(*arguments, **options, factory=Noting)

    monkeypatch.setattr(sqlite3, "connect", open_late)
    threads = set(threading.enumerate())
    with anyio.CancelScope() as scope:
        scope.cancel()
        await connect(tmp_path / "view.db", is_writer=True)
    started = set(threading.enumerate()) - threads
    (thread,) = [each for each in started if "_connection_worker" in each.name]
    may_open.set()
    await anyio.to_thread.run_sync(thread.join)
    assert is_closed.is_set()
