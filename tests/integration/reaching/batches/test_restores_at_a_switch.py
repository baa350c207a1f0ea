"""A table is replaced at the moments when a view accepts its tables: at a claim, and at the switch of a rebuild."""

import asyncio

import anyio
import pytest

from calliope import StorageError
from calliope.domain import Projection, SqlView, sql_view
from calliope.domain.projections.sql import postgres_switch
from calliope.domain.projections.sql.claims import Claim
from tests.integration.reaching.batches.replacing import ITEM, OTHER, WARNING, Shop, on_postgres
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import PATIENCE_SECONDS
from tests.outboxes import until

pytestmark = pytest.mark.anyio

everywhere = pytest.mark.parametrize("view", ["path", *DRIVERS], indirect=True)


@pytest.fixture(params=[OTHER, OTHER.replace("name", "label")], ids=["rows are exchanged", "tables are exchanged"])
async def shop(journal, view, request):
    await (shop := Shop(journal, view)).run()
    shop.definitions = [ITEM, request.param]
    return shop


def before(monkeypatch, owner, name, step):
    real = getattr(owner, name)

    async def patched(*arguments, **options):
        await step(*arguments)
        return await real(*arguments, **options)

    monkeypatch.setattr(owner, name, patched)


def warned_tables(caplog):
    return [each.args[0] for each in caplog.records if WARNING in each.message]


@everywhere
async def test_a_table_that_is_replaced_just_after_the_switch_warns(shop, monkeypatch, caplog):
    name = "switch_tables" if shop.view.path else "switch_schema"
    real = getattr(sql_view, name)

    async def switch(*arguments):
        assert await real(*arguments)
        await shop.sql("DROP TABLE item", ITEM)
        return True

    monkeypatch.setattr(sql_view, name, switch)
    await shop.run(Projection.rebuild, version=2)
    await shop.run(version=2)
    assert [[name.removeprefix("public.") for name in each] for each in warned_tables(caplog)] == [["item"]]


@everywhere
@pytest.mark.parametrize("steps", [["DROP TABLE item"], ["DROP TABLE item", ITEM]], ids=["dropped", "created"])
async def test_a_restore_that_copies_its_rows_after_the_switch_warns(shop, monkeypatch, caplog, steps):
    async def begin_restore(*_):
        await shop.sql(*steps)

    async with shop.opened() as view, view.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        before(monkeypatch, sql_view, "switch_tables" if view.path else "switch_schema", begin_restore)
        assert await view.switch("items", beside)
    assert len(warned_tables(caplog)) == 1


@on_postgres
@pytest.mark.parametrize("statement", ["TRUNCATE {}.item", "DROP TABLE {}.item"])
async def test_a_rebuilt_table_that_is_replaced_at_the_last_moment_warns(shop, monkeypatch, caplog, statement):
    async with shop.opened() as view, view.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        before(monkeypatch, Claim, "check_unclaimed", lambda *_: shop.sql(statement.format(beside.schema_beside)))
        assert await view.switch("items", beside)
    assert warned_tables(caplog) == [[f"{beside.schema_beside}.item"]]


@on_postgres
@pytest.mark.parametrize("is_rebuilt", [False, True], ids=["the old table", "the rebuilt table"])
async def test_no_table_can_be_replaced_between_its_check_and_the_exchange(shop, monkeypatch, caplog, is_rebuilt):
    async def restore(connection, name, schema, *_):
        with pytest.raises(Exception, match="lock timeout"):
            await shop.sql(
                f"DO $$ BEGIN SET LOCAL lock_timeout = 1; TRUNCATE {schema if is_rebuilt else 'public'}.item; END $$"
            )
        tried.append(name)

    tried = []
    before(monkeypatch, postgres_switch, "_exchange", restore)
    await shop.run(Projection.rebuild, version=2)
    assert (tried, caplog.text) == (["items"], "")
    assert await shop.view.fetch("SELECT count(*) FROM item") == [(2,)]


@on_postgres
async def test_a_switch_that_waits_for_a_reader_warns_once(journal, view, monkeypatch, caplog):
    async def count(*_):
        attempts.append(None)
        if len(attempts) == 3:
            third.set()

    await (shop := Shop(journal, view)).run()
    shop.definitions, attempts, third = [ITEM, OTHER.replace("name", "label")], [], asyncio.Event()
    before(monkeypatch, postgres_switch, "_exchange", count)
    async with shop.opened() as changed, changed.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        await shop.sql(f"TRUNCATE {beside.schema_beside}.item")
        async with view.reading() as reader:
            await reader.exec_driver_sql("SELECT * FROM other")
            switch = asyncio.create_task(changed.switch("items", beside))
            await asyncio.wait([switch, asyncio.create_task(third.wait())], return_when=asyncio.FIRST_COMPLETED)
        assert await switch
    assert len(attempts) >= 3
    assert len(warned_tables(caplog)) == 1


@on_postgres
async def test_a_rebuild_that_has_lost_its_offset_is_not_switched(shop):
    async with shop.opened() as view, view.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        await shop.sql(f"TRUNCATE {beside.schema_beside}.calliope_projection")
        await shop.items(beside).catch_up()
        assert await beside.fetch("SELECT count(*) FROM item") == [(2,)]
        with pytest.raises(StorageError, match="the old view stays"):
            await view.switch("items", beside)
    assert await shop.view.fetch("SELECT count(*) FROM item") == [(1,)]


@everywhere
async def test_a_table_that_is_replaced_just_before_a_new_claim_warns(journal, view, monkeypatch, caplog):
    await (shop := Shop(journal, view)).run()
    shop.definitions.append("CREATE TABLE IF NOT EXISTS later (name TEXT)")
    real = SqlView._checked_entry

    async def checked(*arguments):
        monkeypatch.undo()
        entry = await real(*arguments)
        await shop.sql("DROP TABLE item", ITEM)
        return entry

    monkeypatch.setattr(SqlView, "_checked_entry", checked)
    await shop.run()
    assert len(warned_tables(caplog)) == 1


@everywhere
@pytest.mark.parametrize("seeds", [[], ["INSERT INTO item VALUES ('seed')"]])
async def test_a_table_that_is_restored_between_its_creation_and_the_first_claim_warns(journal, view, caplog, seeds):
    await (shop := Shop(journal, view)).buy()
    shop.definitions += seeds
    async with shop.opened() as opened:
        await shop.sql("DROP TABLE item", ITEM, "INSERT INTO item VALUES ('x')")
        await shop.items(opened).catch_up()
    assert caplog.text.count("its tables ['item'] have rows") == 1


@on_postgres
async def test_a_table_that_is_restored_into_a_rebuild_before_its_claim_warns(shop, caplog):
    async with shop.opened() as view, view.rebuilding("items") as beside:
        item = f"{beside.schema_beside}.item"
        await shop.sql(f"DROP TABLE {item}", f"CREATE TABLE {item} AS TABLE item")
        await shop.items(beside).catch_up()
    assert caplog.text.count("its tables ['item'] have rows") == 1


@on_postgres
async def test_seeds_of_any_type_do_not_warn(journal, view, caplog):
    shop = Shop(journal, view)
    shop.definitions.append("CREATE TABLE IF NOT EXISTS seed AS SELECT bytea 'x' AS a, float 'NaN' AS b, now() AS c")
    await shop.run()
    await shop.run(Projection.rebuild)
    assert not caplog.text


@on_postgres
@pytest.mark.parametrize("step", [Projection.catch_up, Projection.rebuild])
async def test_a_start_in_the_middle_of_a_whole_restore_warns(journal, view, caplog, step):
    shop = Shop(journal, view)
    await shop.sql(ITEM, OTHER, "ALTER TABLE calliope_projection RENAME TO dumped")
    await shop.sql("CREATE TABLE calliope_projection (LIKE dumped)", "DROP TABLE dumped")
    await shop.run(step)
    assert caplog.text.count("calliope_projection has no primary key") == 1


@everywhere
@pytest.mark.parametrize("table", ['"Sales"', '"Ärger"', "long" + "ä" * 40])
async def test_a_table_with_any_name_that_is_missing_at_the_switch_warns(journal, view, monkeypatch, caplog, table):
    shop = Shop(journal, view)
    shop.definitions.append(f"CREATE TABLE IF NOT EXISTS {table} (name TEXT)")
    await shop.run()
    switch = "switch_tables" if view.path else "switch_schema"
    before(monkeypatch, sql_view, switch, lambda *_: shop.sql(f"DROP TABLE {table}"))
    await shop.run(Projection.rebuild)
    assert len(warned_tables(caplog)) == 1


@on_postgres
@pytest.mark.parametrize("statement", ["LOCK TABLE other IN SHARE MODE", "UPDATE item SET name = name"])
async def test_a_switch_gives_up_its_attempt_while_a_migration_has_a_lock(shop, monkeypatch, statement):
    async def count(*_):
        attempts.append(None)

    attempts = []
    before(monkeypatch, sql_view, "lock_both_views", count)
    async with shop.opened() as view, view.rebuilding("items") as beside:
        await shop.items(beside).catch_up()
        async with shop.view._connections.writing().begin() as migration:
            await migration.exec_driver_sql(statement)
            switch = asyncio.create_task(view.switch("items", beside))
            await until(lambda: len(attempts) > 1)
        assert await switch


@on_postgres
async def test_a_switch_reads_its_entry_although_a_restore_waits_for_it(shop):
    async def finish(offset):
        tasks.start_soon(shop.sql, "DO $$ BEGIN LOCK TABLE calliope_projection; END $$")
        await until(lambda: shop.view.fetch("SELECT 1 FROM pg_locks WHERE NOT granted"))
        with anyio.fail_after(PATIENCE_SECONDS):
            return await view.offset("items") == offset

    async with shop.opened() as view, view.rebuilding("items") as beside, anyio.create_task_group() as tasks:
        await shop.items(beside).catch_up()
        assert await view.switch_after("items", beside, finish)


@on_postgres
async def test_an_index_can_be_built_concurrently_during_a_rebuild(shop):
    async with shop.opened() as view, view.rebuilding("items"):
        held = "SELECT backend_xmin FROM pg_stat_activity JOIN pg_locks USING (pid) WHERE locktype = 'advisory'"
        assert await view.fetch(f"{held} AND datname = current_database()") == [(None,)]
        await shop.sql("CREATE INDEX CONCURRENTLY ON item (name)")


@on_postgres
async def test_a_switch_needs_no_rights_on_partitions(journal, view):
    shop = Shop(journal, view)
    shop.definitions = [f"{ITEM} PARTITION BY LIST (name)", "CREATE TABLE IF NOT EXISTS rest PARTITION OF item DEFAULT"]
    await shop.run()
    await shop.sql("REVOKE ALL ON rest FROM current_user")
    assert await view.fetch("SELECT has_table_privilege('rest', 'INSERT')") == [(False,)]
    await shop.run(Projection.rebuild)
    assert await view.fetch("SELECT count(*) FROM item") == [(2,)]
