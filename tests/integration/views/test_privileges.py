"""The switch to a rebuilt view gives no role more access than it had."""

import pytest
from sqlalchemy import make_url
from sqlalchemy.exc import DBAPIError

from calliope.domain import ProjectionError
from tests.helpers.postgres import new_schema
from tests.integration.views.shop import NARROWER, SALE, WIDER, on_postgres

pytestmark = [pytest.mark.anyio, pytest.mark.slow, on_postgres]

PROTECT = ("ALTER TABLE sale ENABLE ROW LEVEL SECURITY", "CREATE POLICY own ON sale USING (tenant LIKE 'acme%')")
POLICIES = "SELECT policyname, permissive, roles::text, cmd, qual, with_check FROM pg_policies ORDER BY 1"


@pytest.fixture
async def role(shop):
    await shop.sql(f"CREATE ROLE {(name := new_schema())} LOGIN")
    return name


async def seen_by(shop, role, query="SELECT tenant FROM sale"):
    return [row[0] for row in await shop.sql(f"SET LOCAL ROLE {role}", query)]


async def test_policies_are_carried_over(shop, role, caplog):
    await shop.deploy()
    before = await shop.sql(
        *PROTECT,
        f"GRANT SELECT ON sale TO {role}",
        f'CREATE POLICY "a; :b" ON sale AS RESTRICTIVE FOR UPDATE TO {role} USING (n > 0) WITH CHECK (n < 9)',
        "CREATE POLICY adds ON sale FOR INSERT WITH CHECK (n IN (SELECT n FROM sale))",
        POLICIES,
    )
    await shop.deploy(WIDER, version=2)
    assert await shop.sql(POLICIES) == before
    assert await seen_by(shop, role) == ["acme"]
    assert not caplog.messages


async def test_the_owner_and_forced_security_are_carried_over(shop, role):
    await shop.deploy(SALE.replace("(", "(id SERIAL, "))
    await shop.sql(*PROTECT, f"ALTER TABLE sale OWNER TO {role}, FORCE ROW LEVEL SECURITY")
    await shop.deploy(WIDER.replace("(", "(id SERIAL, "), version=2)
    assert await shop.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'sale'") == [(role,)]
    assert await seen_by(shop, role) == ["acme"]


async def test_rights_on_columns_stay_and_default_privileges_add_none(shop, role):
    await shop.deploy()
    await shop.sql(
        f"GRANT SELECT (tenant, note) ON sale TO {role}", f"ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {role}"
    )
    await shop.deploy(NARROWER, version=2)
    assert await seen_by(shop, role) == ["acme", "globex"]
    with pytest.raises(DBAPIError, match="permission denied"):
        await seen_by(shop, role, "SELECT n FROM sale")


async def test_a_defined_view_and_function_keep_their_protection(shop, role):
    others = (
        "CREATE OR REPLACE VIEW listed AS SELECT tenant FROM sale",
        "CREATE OR REPLACE FUNCTION total() RETURNS bigint SECURITY DEFINER LANGUAGE sql AS 'SELECT sum(n) FROM sale'",
    )
    await shop.deploy(SALE, *others)
    async with shop.projection(SALE, *others) as projection:
        await shop.sql(
            *PROTECT,
            f"GRANT SELECT ON sale, listed TO {role}",
            "ALTER VIEW listed SET (security_invoker = true)",
            "REVOKE ALL ON FUNCTION total FROM PUBLIC",
            "ALTER TABLE sale ADD other TEXT",
        )
        await projection.rebuild()
    assert await seen_by(shop, role, "SELECT tenant FROM listed") == ["acme"]
    with pytest.raises(DBAPIError, match="permission denied"):
        await seen_by(shop, role, "SELECT total()")


async def test_a_policy_on_a_removed_column_refuses_the_switch(shop, role):
    await shop.deploy()
    await shop.sql(*PROTECT, f"GRANT SELECT ON sale TO {role}", "CREATE POLICY noted ON sale USING (note = 'all')")
    with pytest.raises(ProjectionError, match=r"POLICY noted.*old view stays"):
        await shop.deploy(NARROWER, version=2)
    assert await seen_by(shop, role, "SELECT tenant, note FROM sale") == ["acme"]
    await shop.sql("DROP POLICY noted ON sale")
    await shop.deploy(NARROWER, version=2)
    assert await seen_by(shop, role) == ["acme"]


async def test_a_protected_table_is_not_replaced_by_an_open_one_with_another_name(shop):
    await shop.deploy()
    await shop.sql(*PROTECT)
    renamed, options = SALE.replace("sale", "sold"), {"version": 2, "handler": lambda record, rows: None}
    with pytest.raises(ProjectionError, match="drops sale, which has row-level security, and adds sold"):
        await shop.deploy(renamed, **options)
    await shop.sql("ALTER TABLE sold ENABLE ROW LEVEL SECURITY")
    await shop.deploy(renamed, **options)
    assert await shop.sql("SELECT tablename FROM pg_tables WHERE rowsecurity") == [("sold",)]


async def test_the_copy_of_a_rebuild_is_protected_too(shop, role):
    await shop.deploy()
    await shop.sql(*PROTECT, f"ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO {role}")
    async with shop.projection() as projection, projection.target.rebuilding("sales") as copy:
        schema = copy.schema_beside
        assert await shop.sql(f"SELECT has_schema_privilege('{role}', '{schema}', 'USAGE')") == [(False,)]
        await shop.sql(f"INSERT INTO {schema}.sale VALUES ('globex')", f"GRANT pg_read_all_data TO {role}")
        assert await seen_by(shop, role, f"SELECT tenant FROM {schema}.sale") == []


@pytest.mark.parametrize("definition", [SALE, WIDER])
async def test_a_worker_under_forced_security_replaces_all_rows(shop, role, definition):
    url = make_url(shop.database)
    await shop.sql(f"ALTER DATABASE {url.database} OWNER TO {role}")
    shop.database = url.set(username=role).render_as_string()
    await shop.deploy()
    await shop.sql(
        *PROTECT, "ALTER TABLE sale FORCE ROW LEVEL SECURITY", "CREATE POLICY adds ON sale FOR INSERT WITH CHECK (true)"
    )
    await shop.deploy(definition, version=2)
    assert await shop.sql("SELECT n FROM sale ORDER BY n") == [(1,), (2,)]
    assert await seen_by(shop, role) == ["acme"]


async def test_grants_revocations_and_policies_among_the_definitions_count(shop, role):
    await shop.deploy(SALE, *PROTECT, f"GRANT DELETE ON sale TO {role}")
    rules = (
        f"GRANT SELECT ON sale TO {role}",
        f"GRANT UPDATE (extra) ON sale TO {role}",
        f"REVOKE DELETE ON sale FROM {role}",
        "DROP POLICY IF EXISTS own ON sale",
        "CREATE POLICY own ON sale USING (extra IS NULL AND n = 2)",
    )
    await shop.deploy(WIDER, *rules, version=2)
    assert await seen_by(shop, role, "UPDATE sale SET extra = NULL RETURNING tenant") == ["globex"]
    with pytest.raises(DBAPIError, match="permission denied"):
        await seen_by(shop, role, "DELETE FROM sale")
    await shop.deploy(
        SALE, "DROP POLICY IF EXISTS own ON sale", "ALTER TABLE sale DISABLE ROW LEVEL SECURITY", version=3
    )
    assert await seen_by(shop, role) == ["acme", "globex"]
