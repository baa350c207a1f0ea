"""Some tables of a view are restored, dropped or emptied without the others."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import anyio
import pytest
from sqlalchemy import Column, MetaData, Table, Text, event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import Projection, SqlView
from calliope.domain.projections import builds
from tests.integration.backups.shop import Bought, buy
from tests.integration.reaching.batches.parts import SQLITE
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import PATIENCE_SECONDS, sql
from tests.outboxes import until

pytestmark = pytest.mark.anyio

WARNING = "were replaced or emptied"

ITEM = "CREATE TABLE IF NOT EXISTS item (name TEXT)"
OTHER = "CREATE TABLE IF NOT EXISTS other (name TEXT)"
WORDS = "CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (name)"

TRIGGERS = "SELECT name, sql FROM sqlite_master WHERE type = 'trigger'"

SAMPLE = json.loads((Path(__file__).parents[3] / "data/stored/table-files-1.json").read_text())

on_postgres = pytest.mark.parametrize("view", DRIVERS, indirect=True)
on_sqlite = pytest.mark.parametrize("view", SQLITE, indirect=True)


class Shop:
    def __init__(self, journal, view):
        self.journal, self.view, self.definitions = journal, view, [ITEM, OTHER]
        self.statements = ["INSERT INTO item VALUES ('x')"]

    def opened(self):
        return SqlView(self.view.path or self.view._connections.writing(), *self.definitions)

    def items(self, view, **options):
        projection = Projection("items", self.journal, view, **options)

        @projection.on(Bought)
        def bought(record, rows):
            for statement in self.statements:
                rows.write(statement)

        return projection

    async def buy(self):
        await buy(self.journal, f"tea-{await self.journal.head()}")

    async def run(self, step=Projection.catch_up, **options):
        await self.buy()
        async with self.opened() as view:
            await step(self.items(view, **options))

    async def sql(self, *statements):
        async with self.view._connections.writing().connect() as connection:
            if not self.view.path:
                await connection.execution_options(isolation_level="AUTOCOMMIT")
            for statement in statements:
                if self.view.path:
                    await (await connection.get_raw_connection()).driver_connection.executescript(statement)
                else:
                    await connection.exec_driver_sql(statement)


@pytest.fixture
def shop(journal, view):
    return Shop(journal, view)


async def test_a_table_that_is_created_again_is_named_once(shop, caplog):
    await shop.run()
    for count in (1, 2):
        await shop.sql("DROP TABLE item", ITEM)
        await shop.run()
        await shop.run()
        assert [each.message.count("item'] of") for each in caplog.records] == [1] * count


async def test_a_running_worker_warns(shop, monkeypatch, caplog):
    monkeypatch.setattr(builds, "WATCH_SECONDS", 0.01)
    await shop.run()
    async with shop.opened() as view, (items := shop.items(view)).running():
        await shop.buy()
        await items.wait_for(await shop.journal.head())
        await shop.sql("ALTER TABLE item RENAME TO broken", ITEM)
        await until(lambda: WARNING in caplog.text)


@on_postgres
@pytest.mark.parametrize(
    ("statement", "warnings"),
    [
        ("TRUNCATE item", 1),
        ("TRUNCATE item, other", 1),
        ("VACUUM FULL calliope_projection", 1),  # as a restore of the offsets alone
        ("VACUUM FULL item, other, calliope_projection", 1),  # as old offsets after a whole restore
        ("ALTER TABLE item ADD COLUMN n INTEGER", 0),
        ("VACUUM ANALYZE item", 0),
    ],
)
async def test_new_files_warn(shop, statement, warnings, caplog):
    shop.statements = ["INSERT INTO item (name) VALUES ('x')"]
    await shop.run()
    await shop.sql(statement)
    await shop.run()
    assert [WARNING in each.message for each in caplog.records] == [True] * warnings
    await shop.sql("TRUNCATE other")
    await shop.run()
    assert caplog.text.count(WARNING) == warnings + 1


@on_postgres
async def test_a_partition_counts_but_not_a_new_one(shop, caplog):
    shop.definitions = [f"{ITEM} PARTITION BY LIST (name)"]
    await shop.sql(*shop.definitions, "CREATE TABLE item_x PARTITION OF item FOR VALUES IN ('x')")
    await shop.run()
    await shop.sql("CREATE TABLE item_y PARTITION OF item FOR VALUES IN ('y')")
    await shop.run()
    assert not caplog.text
    await shop.sql("TRUNCATE item_y")
    await shop.run()
    assert "item_y'] of projection" in caplog.text


@pytest.mark.parametrize("view", ["psycopg2"], indirect=True)
@pytest.mark.parametrize("shapes", ["shapes", "shapes after a rebuild by 0.3.0"])
async def test_the_stored_numbers_are_read(shop, shapes, caplog):
    await shop.run()
    ((number,),) = await shop.view.fetch("SELECT pg_relation_filenode('calliope_projection')::text")
    here = SAMPLE[shapes].replace("114425", number)
    await shop.sql(f"UPDATE calliope_projection SET shapes = '{here}'")
    await shop.view.check_tables("items")
    assert "tables ['public.item'] of" in caplog.text


@on_sqlite
async def test_the_stored_witnesses_are_read(shop, caplog):
    await shop.run()
    await shop.sql(*[f"DROP TRIGGER {name}" for name, _ in await shop.view.fetch(TRIGGERS)], *SAMPLE["witnesses"])
    await shop.sql(f"UPDATE calliope_projection SET shapes = '{SAMPLE['shapes on SQLite']}'", "DROP TABLE item", ITEM)
    await shop.view.check_tables("items")
    assert "['item'] of projection" in caplog.text


@on_sqlite
@pytest.mark.parametrize("vacuum", ["SELECT 1", "VACUUM"])
@pytest.mark.parametrize("table", ["item", "words"])
async def test_an_old_copy_that_takes_the_place_of_a_table_warns(shop, table, vacuum, caplog):
    shop.definitions.append(WORDS)
    await shop.run()
    await shop.sql({"item": ITEM, "words": WORDS}[table].replace(table, "copy"), vacuum)
    shop.definitions.append("CREATE TABLE IF NOT EXISTS later (name TEXT)")  # so the copy is older than the witnesses
    await shop.run()
    assert not caplog.text
    await shop.sql(f"DROP TABLE {table}", f"ALTER TABLE copy RENAME TO {table}", vacuum)
    await shop.run()
    assert [each.args[0] for each in caplog.records] == [[table]]


@on_sqlite
@pytest.mark.parametrize("vacuum", ["SELECT 1", "VACUUM"])
@pytest.mark.parametrize("kinds", [("table",), ("table", "trigger")], ids=["bare", "with triggers"])
@pytest.mark.parametrize("table", ["item", "other", "calliope_projection"])
async def test_a_table_that_is_restored_from_its_dump_warns(shop, table, kinds, vacuum, caplog):
    await shop.run()
    listed = await shop.view.fetch("SELECT type, sql FROM sqlite_master WHERE tbl_name = :table", table=table)
    dump = [each.sql for each in listed if each.type in kinds]
    await shop.sql(f"CREATE TABLE copy AS SELECT * FROM {table}", f"DROP TABLE {table}", *dump)
    await shop.sql(f"INSERT INTO {table} SELECT * FROM copy", vacuum)
    await shop.run()
    await shop.run()
    assert [each.args[0] for each in caplog.records] == [[table]]


@on_sqlite
async def test_migrations_that_keep_a_table_do_not_warn(shop, caplog):
    shop.definitions[1] = "CREATE TABLE IF NOT EXISTS other (first TEXT, name TEXT)"
    await shop.run()
    await shop.sql("ALTER TABLE other DROP COLUMN first", "ALTER TABLE other ADD COLUMN first TEXT")
    await shop.sql("ALTER TABLE item RENAME TO away", "VACUUM", "ALTER TABLE away RENAME TO item")
    await shop.view.check_tables("items")
    assert not caplog.text


async def test_a_whole_dump_does_not_warn(journal, tmp_path, caplog):
    async with SqlView(tmp_path / "view.db") as view:
        await (shop := Shop(journal, view)).run()
    with closing(sqlite3.connect(tmp_path / "view.db")) as database:
        dump = "\n".join(database.iterdump())
    (tmp_path / "view.db").unlink()
    with closing(sqlite3.connect(tmp_path / "view.db")) as database:
        database.executescript(dump)
    await shop.run()
    assert not caplog.text


async def test_a_virtual_table_that_can_have_no_trigger_is_checked(journal, tmp_path, caplog):
    def authorize(action, _, table, *__):  # as the defensive mode of recent versions
        return sqlite3.SQLITE_DENY if (action, table) == (sqlite3.SQLITE_CREATE_TRIGGER, "words_data") else 0

    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db")
    event.listen(engine.sync_engine, "connect", lambda own, _: own.run_async(lambda it: it.set_authorizer(authorize)))
    async with SqlView(engine, ITEM) as view:
        (shop := Shop(journal, view)).definitions.append(WORDS)
        await shop.run()
        await shop.sql("VACUUM")
        await shop.run()
        assert not caplog.text
        await shop.sql("DROP TABLE words", WORDS, "VACUUM")
        await shop.run()
    await engine.dispose()
    assert [each.args[0] for each in caplog.records] == [["words"]]


@on_sqlite
async def test_a_full_text_index_counts_but_not_a_vacuum(shop, caplog):
    shop.definitions.append(WORDS)
    await shop.run()
    await shop.sql("VACUUM", "CREATE TABLE words_settings (n)")
    await shop.run()
    assert not caplog.text
    await shop.sql("DROP TABLE words", shop.definitions[-1])
    await shop.run()
    assert "['words'] of projection" in caplog.text


@pytest.mark.parametrize("view", ["path", *DRIVERS], indirect=True)
@pytest.mark.parametrize("other", [OTHER, OTHER.replace("name", "label")], ids=["same", "changed"])
async def test_a_rebuild_does_not_warn_and_the_next_replacement_does(shop, other, caplog):
    await shop.run()
    shop.definitions = [ITEM, other]
    await shop.run(Projection.rebuild, version=2)
    assert not caplog.text
    await shop.sql("DROP TABLE item", ITEM)
    await shop.run(version=2)
    assert caplog.text.count(WARNING) == 1


async def test_a_new_definition_and_the_statements_of_handlers_do_not_warn(shop, caplog):
    await shop.run()
    shop.definitions.append("CREATE TABLE IF NOT EXISTS later (name TEXT)")
    await shop.run()
    shop.statements += ["TRUNCATE other"] if shop.view._connections.on_postgres else ['DROP TABLE "other"', OTHER]
    await shop.run()
    await shop.run()
    assert not caplog.text


async def test_a_view_that_can_only_be_read_starts(journal, tmp_path):
    async with SqlView(tmp_path / "view.db") as view:
        await (shop := Shop(journal, view)).run()
        await shop.sql("UPDATE calliope_projection SET shapes = substr(shapes, 1, instr(shapes, '&') - 2)")
    engine = create_async_engine(f"sqlite+aiosqlite:///file:{tmp_path}/view.db?mode=ro&uri=true")
    async with SqlView(engine, *shop.definitions) as view:
        await shop.items(view).catch_up()
        assert await view.fetch("SELECT name FROM item") == [("x",)]
    await engine.dispose()


async def test_a_check_while_the_table_is_missing_hides_nothing(shop, caplog):
    await shop.run()
    await shop.sql("DROP TABLE item")
    if shop.view._connections.on_postgres:  # so that the check writes
        await shop.sql("CREATE TABLE part () INHERITS (other)")
    await shop.view.check_tables("items")
    await shop.sql(ITEM)
    await shop.run()
    assert caplog.text.count(WARNING) == 1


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


async def test_a_name_outside_ascii_is_found(shop, caplog):
    shop.definitions.append(table := "CREATE TABLE IF NOT EXISTS Übersicht (name TEXT)")
    await shop.run()
    assert not caplog.text
    await shop.sql("DROP TABLE Übersicht", table)
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_a_view_in_an_attached_file_is_checked(journal, tmp_path, caplog):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/main.db")
    attach = f"ATTACH '{tmp_path}/tenant.db' AS tenant"
    event.listen(engine.sync_engine, "connect", lambda driver, _: driver.cursor().execute(attach))
    item = Table("item", MetaData(), Column("name", Text))
    async with SqlView(engine.execution_options(schema_translate_map={None: "tenant"}), item) as view:
        (shop := Shop(journal, view)).definitions = [item]
        await shop.run()
        await shop.sql("DROP TABLE item", "CREATE TABLE tenant.item (name TEXT)")
        await shop.run()
    await engine.dispose()
    assert [WARNING in each.message for each in caplog.records] == [True]


@pytest.mark.parametrize(("schema", "apart"), [("main", []), ("tenant", [["tenant.item"]])])
async def test_tables_in_another_file_than_the_offsets_warn_once(journal, tmp_path, schema, apart, caplog):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/main.db")
    attach = f"ATTACH '{tmp_path}/tenant.db' AS tenant"
    event.listen(engine.sync_engine, "connect", lambda driver, _: driver.cursor().execute(attach))
    async with SqlView(engine, ITEM.replace("item", f"{schema}.item"), OTHER) as view:
        await (shop := Shop(journal, view)).buy()
        await shop.items(view).catch_up()
        await view.check_tables("items")
    await engine.dispose()
    assert [each.args[0] for each in caplog.records] == apart


@on_postgres
async def test_a_role_that_may_not_read_the_catalog_runs_with_a_warning(shop, pair, caplog):
    url = f"postgresql://postgres@/shop?host={pair.primary.folder}"
    sql(url, "REVOKE SELECT ON pg_inherits FROM PUBLIC")
    try:
        await shop.run()
    finally:
        sql(url, "GRANT SELECT ON pg_inherits TO PUBLIC")
    assert await shop.view.fetch("SELECT name FROM item") == [("x",)]
    assert ["may not read pg_class" in each.message for each in caplog.records] == [True]


@on_postgres
async def test_a_handler_may_truncate_in_a_block(shop, caplog):
    shop.statements.append("DO $$ BEGIN IF true THEN EXECUTE 'TRUNCATE other'; END IF; END $$")
    for _ in range(3):
        await shop.run()
    assert not caplog.text


async def test_a_check_that_gets_no_answer_stops_no_batch(shop, monkeypatch):
    monkeypatch.setattr(builds, "WATCH_SECONDS", 0.01)
    is_asked = anyio.Event()
    async with shop.opened() as view, (items := shop.items(view)).running():
        monkeypatch.setattr(view, "check_tables", lambda name: is_asked.set() or anyio.sleep_forever())
        await is_asked.wait()
        await shop.buy()
        await items.wait_for(await shop.journal.head(), timeout=PATIENCE_SECONDS)
        assert await view.fetch("SELECT name FROM item") == [("x",)]


async def test_a_check_that_gets_no_answer_is_repeated(shop, monkeypatch):
    for name in ("WATCH_SECONDS", "ANSWER_SECONDS"):
        monkeypatch.setattr(builds, name, 0.01)
    monkeypatch.setattr(builds.Builds, "check", lambda *_, **__: anyio.lowlevel.checkpoint())
    checks = []
    async with shop.opened() as view, shop.items(view).running():
        monkeypatch.setattr(view, "check_tables", lambda name: checks.append(name) or anyio.sleep_forever())
        await until(lambda: len(checks) > 1)


async def test_a_cancelled_check_leaves_a_database_in_memory_alone(journal):
    engine = create_async_engine("sqlite+aiosqlite://")
    async with SqlView(engine, ITEM) as view:
        await (shop := Shop(journal, view)).buy()
        await shop.items(view).catch_up()
        with anyio.CancelScope() as scope:
            event.listen(engine.sync_engine, "before_cursor_execute", lambda *_: scope.cancel(), once=True)
            await view.check_tables("items")
        assert await view.fetch("SELECT name FROM item") == [("x",)]
    await engine.dispose()
