"""The check of replaced tables in a SQLite file."""

import sqlite3
from contextlib import closing

import apsw
import pytest
from sqlalchemy import Column, MetaData, Table, Text, event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import SqlView
from tests.integration.reaching.batches.replacing import (
    ITEM,
    OTHER,
    SAMPLE,
    WARNING,
    WORDS,
    Shop,
    on_sqlite,
)

pytestmark = pytest.mark.anyio


@pytest.fixture
def shop(journal, view):
    return Shop(journal, view)


@on_sqlite
async def test_the_stored_witnesses_are_read(shop, caplog):
    shop.definitions.append(WORDS)
    await shop.run()
    found = await shop.view.fetch("SELECT type, name FROM sqlite_master WHERE name LIKE 'calliope_witness%'")
    await shop.sql(*[f"DROP {kind} {name}" for kind, name in found], *SAMPLE["witnesses"])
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
@pytest.mark.parametrize("kinds", [("table",), ("table", "trigger", "index")], ids=["bare", "with witnesses"])
@pytest.mark.parametrize("table", ["item", "other", "words_content", "calliope_projection"])
async def test_a_table_that_is_restored_from_its_dump_warns(shop, table, kinds, vacuum, caplog):
    shop.definitions.append(WORDS)
    await shop.run()
    listed = await shop.view.fetch("SELECT type, sql FROM sqlite_master WHERE tbl_name = :table", table=table)
    dump = [each.sql for each in listed if each.sql and each.type in kinds]
    await shop.sql(f"CREATE TABLE copy AS SELECT * FROM {table}", f"DROP TABLE {table}", *dump)
    await shop.sql(f"INSERT INTO {table} SELECT * FROM copy", vacuum)
    await shop.run()
    await shop.run()
    assert [each.args[0] for each in caplog.records] == [[table.removesuffix("_content")]]


@on_sqlite
async def test_migrations_that_keep_a_table_do_not_warn(shop, caplog):
    shop.definitions[1] = "CREATE TABLE IF NOT EXISTS other (first TEXT, name TEXT)"
    await shop.run()
    await shop.sql("ALTER TABLE other DROP COLUMN first", "ALTER TABLE other ADD COLUMN first TEXT")
    await shop.sql("ALTER TABLE item RENAME COLUMN name TO label", "VACUUM")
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


async def test_an_engine_that_forbids_triggers_runs_with_a_warning(journal, tmp_path, caplog):
    def authorize(action, *_):
        return sqlite3.SQLITE_DENY if action == sqlite3.SQLITE_CREATE_TRIGGER else sqlite3.SQLITE_OK

    def connect(*arguments, **options):
        (connection := sqlite3.Connection(*arguments, **options)).set_authorizer(authorize)
        return connection

    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", connect_args={"factory": connect})
    async with SqlView(engine, ITEM) as view:
        await Shop(journal, view).run()
        assert await view.fetch("SELECT name FROM item") == [("x",)]
    await engine.dispose()
    assert ["create and drop triggers" in each.message for each in caplog.records] == [True]


async def test_the_file_can_be_read_in_the_defensive_mode(journal, tmp_path):
    async with SqlView(tmp_path / "view.db") as view:
        (shop := Shop(journal, view)).definitions += [
            "CREATE TABLE IF NOT EXISTS texts_content (name TEXT)",  # SQLite takes it for a shadow table
            "CREATE VIRTUAL TABLE IF NOT EXISTS texts USING fts5 (name, content = texts_content)",
            "CREATE VIRTUAL TABLE IF NOT EXISTS old USING fts4 (name)",
            "CREATE VIRTUAL TABLE IF NOT EXISTS places USING rtree (id, west, east)",
        ]
        await shop.run()
    with closing(apsw.Connection(str(tmp_path / "view.db"))) as database:
        database.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, 1)  # as the program sqlite3 does
        assert database.execute("VACUUM; PRAGMA integrity_check; SELECT name FROM item").fetchall() == [("ok",), ("x",)]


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


@on_sqlite
async def test_tables_that_only_look_like_shadow_tables_are_left_alone(shop, caplog):
    shop.definitions += [WORDS, "CREATE VIRTUAL TABLE IF NOT EXISTS words_stat USING fts5vocab (words, row)"]
    await shop.run()
    await shop.sql("CREATE TABLE words_node (first TEXT, second TEXT)")
    await shop.run()
    await shop.sql("ALTER TABLE words_node DROP COLUMN first")
    assert not caplog.text
