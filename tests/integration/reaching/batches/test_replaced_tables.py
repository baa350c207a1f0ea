"""Some tables of a view are restored, dropped or emptied without the others."""

import anyio
import pytest
from sqlalchemy import event
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import Projection, SqlView
from calliope.domain.projections import builds
from tests.integration.reaching.batches.replacing import (
    ITEM,
    OTHER,
    SAMPLE,
    WARNING,
    Shop,
    on_postgres,
)
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import PATIENCE_SECONDS, sql
from tests.outboxes import until

pytestmark = pytest.mark.anyio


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


@on_postgres
@pytest.mark.parametrize(
    ("statements", "warnings"),
    [
        (["ALTER TABLE item DETACH PARTITION {part}", "TRUNCATE {part}"], 0),
        (["DROP TABLE {part}"], 0),
        (["DROP TABLE {part}", "CREATE TABLE {part} (name TEXT)"], 1),  # as `pg_restore --clean --table` does it
    ],
)
@pytest.mark.parametrize("part", ["public.item_y", "orders.item_y"])
async def test_a_partition_that_is_restored_without_its_parent_warns(shop, statements, warnings, part, caplog):
    shop.definitions = [f"{ITEM} PARTITION BY LIST (name)"]
    await shop.sql(*shop.definitions, "CREATE SCHEMA orders", "CREATE TABLE item_x PARTITION OF item DEFAULT")
    await shop.sql(f"CREATE TABLE {part} PARTITION OF item FOR VALUES IN ('y')")
    await shop.run()
    for statement in statements:
        await shop.sql(statement.format(part=part))
        await shop.run()
    await shop.run()
    assert [each.args[0] for each in caplog.records] == [[part]] * warnings


@on_postgres
async def test_a_restore_of_a_table_that_a_rebuild_is_filling_warns(shop, caplog):
    await shop.run()
    async with shop.opened() as view, view.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        await shop.sql(f"TRUNCATE {beside.schema_beside}.item")
        assert await view.switch("items", beside)
    assert [each.args[0] for each in caplog.records] == [[f"{beside.schema_beside}.item"]]


@pytest.mark.parametrize("view", ["psycopg2"], indirect=True)
@pytest.mark.parametrize(
    "shapes", ["shapes", "shapes after a rebuild by 0.3.0", "shapes after a handler has dropped item"]
)
async def test_the_stored_numbers_are_read(shop, shapes, caplog):
    await shop.run()
    file = "pg_relation_filenode('calliope_projection')"
    ((number,),) = await shop.view.fetch(
        f"SELECT {file} || '.' || xmin || '.' || typnamespace FROM pg_type WHERE typname = 'calliope_projection'"
    )
    here = SAMPLE[shapes].replace("114425.901.2200", number)
    await shop.sql(f"UPDATE calliope_projection SET shapes = '{here}'")
    await shop.view.check_tables("items")
    assert "tables ['public.item'] of" in caplog.text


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


async def test_a_name_outside_ascii_is_found(shop, caplog):
    shop.definitions.append(table := "CREATE TABLE IF NOT EXISTS Übersicht (name TEXT)")
    await shop.run()
    assert not caplog.text
    await shop.sql("DROP TABLE Übersicht", table)
    await shop.run()
    assert caplog.text.count(WARNING) == 1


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


@pytest.mark.parametrize("rows", [0, 1])
async def test_at_position_zero_only_tables_with_rows_warn(shop, rows, caplog):
    async with shop.opened() as view:
        await shop.items(view).catch_up()
        await shop.sql("DROP TABLE other", OTHER, *["INSERT INTO item VALUES ('x')"] * rows)
        await view.check_tables("items")
    assert caplog.text.count(WARNING) == rows


@pytest.mark.parametrize("is_replaced_first", [True, False])
async def test_a_worker_with_fewer_definitions_hides_nothing(shop, is_replaced_first, caplog):
    for definitions in ([ITEM], [ITEM, OTHER]):
        shop.definitions = definitions
        await shop.run()
    await shop.sql(*["DROP TABLE other", OTHER] * is_replaced_first)
    shop.definitions = [ITEM]
    await shop.run()
    await shop.sql("DROP TABLE item", ITEM)  # so that this worker writes what it knows
    await shop.run()
    await shop.sql(*["DROP TABLE other", OTHER] * (not is_replaced_first))
    shop.definitions = [ITEM, OTHER]
    await shop.run()
    assert sorted(each.args[0][0].rpartition(".")[2] for each in caplog.records) == ["item", "other"]


async def test_a_table_that_was_away_between_two_checks_warns(shop, caplog):
    await shop.run()
    await shop.sql("ALTER TABLE item RENAME TO away", ITEM, "DROP TABLE item", "ALTER TABLE away RENAME TO item")
    await shop.run()
    assert caplog.text.count(WARNING) == 1


async def test_a_name_with_a_dot_does_not_warn(shop, caplog):
    shop.definitions.append(table := 'CREATE TABLE IF NOT EXISTS "a.b" (name TEXT)')
    await shop.sql(table)
    await shop.run()
    await shop.run()
    assert not caplog.text


@on_postgres
async def test_a_partitioned_table_that_a_copy_replaces_warns(shop, caplog):
    shop.definitions = [f"{ITEM} PARTITION BY LIST (name)"]
    await shop.sql(*shop.definitions, "CREATE TABLE item_x PARTITION OF item FOR VALUES IN ('x')")
    await shop.run()
    await shop.sql("CREATE TABLE copy AS TABLE item", "DROP TABLE item", "ALTER TABLE copy RENAME TO item")
    await shop.run()
    assert "item'] of projection" in caplog.text
