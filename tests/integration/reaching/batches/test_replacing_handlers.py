"""Handlers replace their own tables. That causes no warning, and hides no restore."""

from contextlib import asynccontextmanager

import anyio
import pytest
from sqlalchemy import AsyncAdaptedQueuePool, StaticPool, event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import Projection, SqlView
from calliope.domain.projections import builds
from calliope.domain.projections.sql.connecting import entry_reads
from tests.integration.reaching.batches.replacing import ITEM, OTHER, WARNING, Shop, on_postgres
from tests.integration.reaching.parts import DRIVERS

pytestmark = pytest.mark.anyio

COPY = ["CREATE TABLE copy AS SELECT * FROM other", "DROP TABLE other", "ALTER TABLE copy RENAME TO other"]
RESTORE = ["DROP TABLE other", OTHER]


@pytest.fixture(autouse=True)
def only_batches_check(monkeypatch):
    monkeypatch.setattr(builds, "WATCH_SECONDS", 3600)
    monkeypatch.setattr(entry_reads, "BESIDE_SECONDS", 3600)


@pytest.fixture
def shop(journal, view):
    return Shop(journal, view)


@asynccontextmanager
async def worker(shop):
    """Provide a function that lets a running worker handle one batch. Check the tables again at the end."""

    async def handle(*statements):
        shop.statements = statements
        await shop.buy()
        await items.wait_for(await shop.journal.head())

    async with shop.opened() as view, (items := shop.items(view)).running():
        await handle()  # so the check at the start is over
        yield handle
        await view.check_tables("items")


def warned(caplog):
    assert all(WARNING in each.message for each in caplog.records)
    return [table.rpartition(".")[2] for each in caplog.records for table in each.args[0]]


@pytest.mark.parametrize(
    "statements",
    [
        ["ALTER TABLE other ADD COLUMN {column} TEXT"],
        [ITEM, "ALTER TABLE other ADD COLUMN {column} TEXT"],
        ["DROP TABLE /* begin again */ other", OTHER],
        COPY,
    ],
    ids=["alter", "create and alter", "drop", "copy"],
)
@pytest.mark.parametrize("is_first", [True, False])
async def test_a_handler_that_changes_a_restored_table_hides_nothing(shop, statements, is_first, caplog):
    async with worker(shop) as handle:
        if not is_first:
            await handle(*[each.format(column="first") for each in statements])
        assert not caplog.text
        await shop.sql(*RESTORE)
        await handle(*[each.format(column="second") for each in statements])
    assert warned(caplog) == ["other"]


@pytest.mark.parametrize("view", ["engine", "autocommit", *DRIVERS], indirect=True)
async def test_a_restore_during_a_batch_is_not_hidden(shop, caplog):
    await shop.run()
    async with shop.opened() as view, view.transaction("items", await view.offset("items")) as batch:
        await shop.sql(*RESTORE)
        for statement in COPY:
            batch.view.write(statement)
    assert warned(caplog) == ["other"]


async def test_a_handler_that_creates_a_lost_table_hides_nothing(shop, caplog):
    async with worker(shop) as handle:
        await shop.sql("DROP TABLE other")
        await handle(OTHER)
    assert warned(caplog) == ["other"]


async def test_a_handler_that_drops_a_restored_table_hides_nothing(shop, caplog):
    async with worker(shop) as handle:
        await shop.sql(*RESTORE)
        await handle("INSERT INTO item SELECT * FROM other", "DROP TABLE other")
    assert warned(caplog) == ["other"]


@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_table_that_a_handler_has_dropped_warns_only_if_others_bring_it_back(shop, is_restored, caplog):
    async with worker(shop) as handle:
        await handle("DROP TABLE other")
        await handle("DROP TABLE item", ITEM)
        await (shop.sql if is_restored else handle)(OTHER)
    assert warned(caplog) == ["other"] * is_restored


async def test_a_table_that_is_restored_under_another_name_warns_when_it_is_back(shop, caplog):
    async with worker(shop) as handle:
        await handle("ALTER TABLE other RENAME TO away")
        await shop.sql("DROP TABLE away", OTHER.replace("other", "away"))
        await handle("ALTER TABLE away RENAME TO other")
    assert warned(caplog) == ["other"]


@on_postgres
@pytest.mark.parametrize(
    "statements",
    [
        ["CREATE TEMP TABLE item (name TEXT) ON COMMIT DROP"],
        ["CREATE SCHEMA IF NOT EXISTS orders", "SET LOCAL search_path = orders, public", OTHER],
    ],
    ids=["temporary", "search path"],
)
async def test_a_table_that_hides_one_of_the_view_does_not_warn(shop, statements, caplog):
    async with worker(shop) as handle:
        for _ in range(2):
            await handle("TRUNCATE other", *statements)
    assert not caplog.text


@on_postgres
@pytest.mark.parametrize("statement", ["TRUNCATE other", "ALTER TABLE other ALTER name TYPE bytea USING name::bytea"])
async def test_a_new_file_warns_only_after_that_of_a_restore(shop, statement, caplog):
    async with worker(shop) as handle:
        await handle(statement)
        await handle(statement)
        assert not caplog.text
        await shop.sql("TRUNCATE other")
        await handle(statement)
    assert warned(caplog) == ["other"]


async def test_a_handler_that_replaces_one_table_does_not_hide_another(shop, caplog):
    shop.statements += ["DROP TABLE other", "CREATE TABLE other AS SELECT name FROM item", ITEM]
    await shop.run()
    async with shop.opened() as view, (items := shop.items(view)).running():
        for statements in ([], ["DROP TABLE item", ITEM]):
            await shop.sql(*statements)
            await shop.buy()
            await items.wait_for(await shop.journal.head())
    assert [each.args[0][0].rpartition(".")[2] for each in caplog.records] == ["item"]


@on_postgres
async def test_a_handler_may_replace_a_partition(shop, caplog):
    shop.definitions = [f"{ITEM} PARTITION BY LIST (name)"]
    shop.statements[:0] = ["DROP TABLE IF EXISTS item_x", "CREATE TABLE item_x PARTITION OF item FOR VALUES IN ('x')"]
    for _ in range(3):
        await shop.run()
    assert not caplog.text


@on_postgres
async def test_a_handler_may_truncate_in_a_block(shop, caplog):
    shop.statements.append("DO $$ BEGIN IF true THEN EXECUTE 'TRUNCATE other'; END IF; END $$")
    for _ in range(3):
        await shop.run()
    assert not caplog.text


@pytest.mark.parametrize("view", ["path", *DRIVERS], indirect=True)
async def test_a_handler_may_replace_a_table_during_a_rebuild(shop, caplog):
    shop.statements += COPY
    await shop.run()
    await shop.run(Projection.rebuild, batch=1)
    await shop.run()
    assert await shop.view.fetch("SELECT count(*) FROM item") == [(3,)]
    assert not caplog.text


async def assert_one_warning_and_all_rows(journal, database, caplog):
    async with SqlView(database, ITEM, OTHER) as view:
        shop = Shop(journal, view)
        shop.statements += COPY
        for _ in range(3):
            await shop.buy()
            await shop.items(view).catch_up()
        await view.check_tables("items")
        assert await view.fetch("SELECT count(*) FROM item") == [(3,)]
        assert WARNING not in caplog.text
    assert caplog.text.count("needs a second connection") == 1


@pytest.mark.parametrize("kind", ["pool of one", "static pool", "every transaction locks", "exclusive"])
async def test_an_engine_without_a_second_connection_warns_once(journal, tmp_path, kind, monkeypatch, caplog):
    monkeypatch.setattr(entry_reads, "BESIDE_SECONDS", 0.05)
    pool = {"poolclass": StaticPool if kind == "static pool" else AsyncAdaptedQueuePool}
    size = {"pool_size": 1, "max_overflow": 0} if kind == "pool of one" else {}
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", **pool, **size)
    if kind == "every transaction locks":
        event.listen(engine.sync_engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN IMMEDIATE"))
    if kind == "exclusive":
        event.listen(engine.sync_engine, "connect", lock_exclusively)
    await assert_one_warning_and_all_rows(journal, engine, caplog)
    await engine.dispose()


def lock_exclusively(connection, _record):
    connection.cursor().execute("PRAGMA locking_mode=EXCLUSIVE")


async def test_an_engine_that_keeps_its_file_locked_opens_one_connection(journal, tmp_path, caplog):
    engine, opened = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", poolclass=AsyncAdaptedQueuePool), []
    event.listen(engine.sync_engine, "connect", lambda *arguments: opened.append(lock_exclusively(*arguments)))
    async with SqlView(engine, ITEM) as view, (items := (shop := Shop(journal, view)).items(view)).running():
        async with anyio.create_task_group() as tasks:
            for _ in range(5):
                await shop.buy()
                tasks.start_soon(view.check_tables, "items")
                tasks.start_soon(view.fetch, "SELECT * FROM item")
        await items.wait_for(await journal.head())
        assert await view.fetch("SELECT count(*) FROM item") == [(5,)]
        assert len(opened) == 1
    await engine.dispose()
    assert not caplog.text


async def test_without_a_second_connection_a_restore_between_batches_warns(journal, tmp_path, caplog):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", poolclass=StaticPool)
    async with SqlView(engine) as view, SqlView(tmp_path / "view.db") as other, worker(Shop(journal, view)) as handle:
        await handle(*COPY)
        assert "needs a second connection" in caplog.text
        caplog.clear()
        await Shop(journal, other).sql("DROP TABLE item", ITEM)
        await handle(*COPY)
    await engine.dispose()
    assert warned(caplog) == ["item"]
