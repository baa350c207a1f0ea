"""The rule: nothing in the life of a view shows a tenant more than before, also not in a copy."""

import asyncio
import sys
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Annotated

import pytest
from sqlalchemy.exc import ProgrammingError

from calliope import Journal
from calliope.domain import Projection, SqlView
from calliope.personal import Personal
from tests.helpers.postgres import new_schema
from tests.helpers.waiting import until
from tests.integration.views.shop import SALE, WIDER, insert, on_postgres, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

VIEWS = ("invoked", "owned")
FUNCTION = "FUNCTION tenants() RETURNS TABLE (tenant text) SECURITY DEFINER LANGUAGE sql AS 'SELECT tenant FROM sale'"
REPORT = "CREATE OR REPLACE VIEW report AS SELECT tenant FROM sale"
OPTIONS = "SELECT reloptions FROM pg_class WHERE relname = 'report'"
SOURCES = """
    SELECT oid::regclass::text FROM pg_class WHERE relname IN ('sale', 'invoked', 'owned')
    UNION SELECT oid::regprocedure::text FROM pg_proc WHERE proname = 'tenants'"""


@dataclass
class Bought:
    n: int
    buyer: str
    name: Annotated[str, Personal("buyer")]


def definitions(table, drops):
    yield table
    yield from ("DROP POLICY IF EXISTS sold ON sale", "CREATE POLICY sold ON sale USING (n > 0)")
    create = "CREATE" if drops else "CREATE OR REPLACE"
    if drops:
        yield from ("DROP VIEW IF EXISTS invoked, owned", "DROP FUNCTION IF EXISTS tenants()")
    yield from (f"{create} VIEW {name} AS SELECT tenant{', extra' * (table == WIDER)} FROM sale" for name in VIEWS)
    yield f"{create} {FUNCTION}"


@on_postgres
@pytest.mark.parametrize("drops", [False, True])
async def test_no_step_shows_a_tenant_more(shop, tmp_path, caplog, drops):
    tenant, analyst, stranger = roles = [new_schema() for _ in range(3)]
    meanwhile = []

    async def seen():
        found = set()
        for (source,) in await shop.sql(SOURCES):
            for role in roles:
                with suppress(ProgrammingError):
                    rows = await shop.sql(f"SET LOCAL ROLE {role}", f"SELECT tenant FROM {source}")
                    found |= {(role, source, *row) for row in rows}
        return found

    async def handle(record, rows):
        insert(record, rows)
        if record.data.n == 2:  # the other tenant's row is committed
            meanwhile.append(await seen())

    @asynccontextmanager
    async def started(table, version):
        async with SqlView(shop.database, *definitions(table, drops)) as view:
            projection = Projection("sales", journal, view, version=version, batch=1, attempts=1)
            projection.on(Bought)(handle)
            yield projection

    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        await shop.sql(*[f"CREATE ROLE {role}" for role in roles])
        await shop.sql(f"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {tenant}, {stranger}")
        for n, stream in enumerate(("globex", "acme"), 1):
            await journal.event_stream(stream, Bought).persist(Bought(n, "ana", "Ana"))
        async with started(SALE, 1) as projection:
            await projection.catch_up()
        await shop.sql(
            f"GRANT pg_read_all_data TO {analyst}",
            f"REVOKE ALL ON sale, invoked, owned FROM {stranger}",
            "ALTER TABLE sale ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY own ON sale AS RESTRICTIVE USING (tenant = 'acme')",
            "ALTER VIEW invoked SET (security_invoker)",
            f"ALTER VIEW owned OWNER TO {tenant}",
            "REVOKE ALL ON FUNCTION tenants FROM PUBLIC",
        )
        allowed = {(role, source, "acme") for role in (tenant, analyst) for source in ("sale", *VIEWS)}
        assert await seen() == allowed
        meanwhile.clear()
        for table, version in ((SALE, 1), (SALE, 2), (WIDER, 3), (SALE, 2), (WIDER, 3)):
            async with started(table, version) as projection:
                assert await seen() == allowed
                if len(meanwhile) < 2:
                    await projection.catch_up()
                    assert await seen() == allowed
        async with started(WIDER, 3) as projection:
            await journal.forget("ana")
            for step in (projection.catch_up, projection.rebuild, projection.verify):
                await step()
                assert await seen() == allowed
    assert meanwhile == [allowed] * 5
    assert not caplog.messages


@on_postgres
async def test_hiding_the_copy_leaves_no_trace(shop):
    await shop.sql("CREATE TABLE other ()", "ALTER TABLE other ENABLE ROW LEVEL SECURITY")
    await shop.deploy(SALE, REPORT)
    await shop.deploy(WIDER, REPORT, version=2)
    assert await shop.sql(OPTIONS) == [(None,)]
    assert await shop.sql("SELECT tablename FROM pg_tables WHERE rowsecurity") == [("other",)]
    assert await shop.sql("SELECT polname FROM pg_policy") == []


@on_postgres
async def test_options_stay_unless_the_definitions_state_them(shop):
    function = "CREATE OR REPLACE FUNCTION one() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'"
    await shop.deploy(SALE, REPORT, function)
    await shop.sql("ALTER VIEW report SET (security_invoker, security_barrier)", "ALTER ROUTINE one SET search_path=''")
    for table, version in ((SALE, 1), (WIDER, 2)):
        await shop.deploy(table, REPORT.replace("AS", "WITH (security_invoker = false) AS"), function, version=version)
        assert await shop.sql(OPTIONS) == [(["security_invoker=false", "security_barrier=true"],)]
        assert await shop.sql("SELECT proconfig FROM pg_proc WHERE proname = 'one'") == [(['search_path=""'],)]


@on_postgres
async def test_a_start_during_a_migration_keeps_its_option(shop):
    await shop.deploy(SALE, REPORT)
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks, shop.engine.begin() as migration:
        await migration.exec_driver_sql("ALTER VIEW report SET (security_invoker)")
        tasks.create_task(shop.deploy(SALE, REPORT))
        waiting = "SELECT 1 FROM pg_locks WHERE relation = 'report'::regclass AND NOT granted"
        await until(lambda: shop.sql(waiting))
    assert await shop.sql(OPTIONS) == [(["security_invoker=true"],)]


@on_sqlite
@pytest.mark.skipif(sys.platform == "win32", reason="files have no modes")
async def test_the_copy_of_a_private_file_is_private(shop):
    shop.database.touch(0o600)
    async with shop.projection() as projection, projection.target.rebuilding("sales"):
        assert {each.stat().st_mode & 0o777 for each in shop.database.parent.glob("*rebuild*")} == {0o600}
