"""Handlers that replace their tables, and engines that are locked, read-only or in memory."""

import anyio
import pytest
from sqlalchemy import AsyncAdaptedQueuePool, event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import Projection, SqlView
from tests.integration.reaching.batches.replacing import ITEM, Shop
from tests.integration.reaching.parts import DRIVERS

pytestmark = pytest.mark.anyio

COPY = ["CREATE TABLE copy AS SELECT * FROM other", "DROP TABLE other", "ALTER TABLE copy RENAME TO other"]


@pytest.fixture
def shop(journal, view):
    return Shop(journal, view)


@pytest.mark.parametrize("view", ["path", *DRIVERS], indirect=True)
async def test_a_handler_may_replace_a_table_during_a_rebuild(shop, caplog):
    shop.statements += COPY
    await shop.run()
    await shop.run(Projection.rebuild, batch=1)
    await shop.run()
    assert await shop.view.fetch("SELECT count(*) FROM item") == [(3,)]
    assert not caplog.text


def lock_exclusively(connection, _record):
    connection.cursor().execute("PRAGMA locking_mode=EXCLUSIVE")


async def test_an_engine_that_keeps_its_file_locked_opens_one_connection(journal, tmp_path, caplog):
    engine, opened = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", poolclass=AsyncAdaptedQueuePool), []
    event.listen(engine.sync_engine, "connect", lambda *arguments: opened.append(lock_exclusively(*arguments)))
    async with SqlView(engine, ITEM) as view, (items := (shop := Shop(journal, view)).items(view)).running():
        async with anyio.create_task_group() as tasks:
            for _ in range(5):
                await shop.buy()
                tasks.start_soon(view.offset, "items")
                tasks.start_soon(view.fetch, "SELECT * FROM item")
        await items.wait_for(await journal.head())
        assert await view.fetch("SELECT count(*) FROM item") == [(5,)]
        assert len(opened) == 1
    await engine.dispose()
    assert not caplog.text


async def test_a_view_that_can_only_be_read_starts(journal, tmp_path):
    async with SqlView(tmp_path / "view.db") as view:
        await (shop := Shop(journal, view)).run()
    engine = create_async_engine(f"sqlite+aiosqlite:///file:{tmp_path}/view.db?mode=ro&uri=true")
    async with SqlView(engine, *shop.definitions) as view:
        await shop.items(view).catch_up()
        assert await view.fetch("SELECT name FROM item") == [("x",)]
    await engine.dispose()


async def test_a_cancelled_read_leaves_a_database_in_memory_alone(journal):
    engine = create_async_engine("sqlite+aiosqlite://")
    async with SqlView(engine, ITEM) as view:
        await (shop := Shop(journal, view)).buy()
        await shop.items(view).catch_up()
        with anyio.CancelScope() as scope:
            event.listen(engine.sync_engine, "before_cursor_execute", lambda *_: scope.cancel(), once=True)
            await view.offset("items")
        assert await view.fetch("SELECT name FROM item") == [("x",)]
    await engine.dispose()
