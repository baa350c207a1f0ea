"""Keeps other roles from reading the copy that a rebuild or `verify` fills on PostgreSQL.

No other role gets the right to use its schema. `pg_read_all_data` opens every schema, but obeys row-level security.
So the copy's tables get a policy, and neither its SQL views nor its functions lend out the rights of their owner.

The catalog shows what was added, because another process may be the one that switches.
"""

from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import run_sql
from calliope.domain.views.tables.offsets import OFFSETS
from calliope.domain.views.tables.redefined import ROLE

_INVOKER = "tRuE"
"""PostgreSQL keeps the spelling of a quoted value, which tells this option from one of the definitions."""

_COPIED = f"SELECT * FROM pg_class WHERE relnamespace = CAST(:schema AS regnamespace) AND relname <> '{OFFSETS.name}'"
_LEAVE_COPY = text(
    "SELECT set_config('search_path', substr(current_setting('search_path'), length(:schema) + 3), true)"
)
# Where no table has row-level security, the copy gets none: it would make `pg_dump` fail for a role that only reads.
_HIDING = text(
    f"""
    WITH copied AS ({_COPIED}), tables AS (
        SELECT * FROM copied WHERE relkind IN ('r', 'p')
            AND EXISTS (SELECT FROM pg_class WHERE relrowsecurity AND pg_table_is_visible(oid))
    )
    SELECT format('REVOKE ALL ON SCHEMA %I FROM %s', nspname, {ROLE}) FROM pg_namespace, aclexplode(nspacl)
    WHERE oid = CAST(:schema AS regnamespace) AND grantee <> nspowner
    UNION SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', oid::regclass) FROM tables
    UNION SELECT format('CREATE POLICY %s ON %s AS RESTRICTIVE USING (current_user = %L)',
        CASE WHEN relrowsecurity THEN 'calliope_hides' ELSE 'calliope_secures' END, oid::regclass, current_user)
    FROM tables WHERE oid NOT IN (SELECT polrelid FROM pg_policy WHERE polname ~ '^calliope_(hides|secures)$')
    UNION SELECT format('ALTER VIEW %s SET (security_invoker = ''{_INVOKER}'')', oid::regclass) FROM copied
    WHERE relkind = 'v' AND strpos(concat(reloptions), 'security_invoker') = 0
        AND current_setting('server_version_num')::int >= 150000
    """
)
# The switch gives these functions the rights of those that they replace.
_HIDING_FUNCTIONS = text(
    f"""
    SELECT format('REVOKE ALL ON ROUTINE %s FROM %s', oid::regprocedure, {ROLE})
    FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner)))
    WHERE grantee <> proowner AND CASE WHEN pronamespace = CAST(:schema AS regnamespace) AND prosecdef
        THEN to_regprocedure(quote_ident(proname) || '(' || oidvectortypes(proargtypes) || ')') IS NOT NULL END
    """
)
_MAY_SEE_FUNCTIONS = text("SELECT has_table_privilege('pg_proc', 'SELECT')")
_REVEALING = text(
    f"""
    WITH copied AS ({_COPIED}), policies AS (SELECT * FROM pg_policy WHERE polrelid IN (SELECT oid FROM copied))
    SELECT format('DROP POLICY %s ON %s', polname, polrelid::regclass) FROM policies
    WHERE polname IN ('calliope_hides', 'calliope_secures')
    UNION SELECT format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY', polrelid::regclass) FROM policies
    WHERE polname = 'calliope_secures'
    UNION SELECT format('ALTER VIEW %s RESET (security_invoker)', oid::regclass) FROM copied
    WHERE 'security_invoker={_INVOKER}' = ANY (reloptions)
    """
)


async def hide_copy(connection: AsyncConnection, schema: str) -> None:
    """Hide a copy, as the last step of the transaction that defines it. Its schema leaves the search path."""
    await connection.execute(_LEAVE_COPY, {"schema": schema})
    for query in (_HIDING, _HIDING_FUNCTIONS) if await connection.scalar(_MAY_SEE_FUNCTIONS) else (_HIDING,):
        for statement in await connection.scalars(query, {"schema": schema}):
            await run_sql(connection, statement)


async def reveal_copy(connection: AsyncConnection, schema: str) -> None:
    """Undo `hide_copy`, in the transaction that gives the copy the protection of the current view."""
    for statement in await connection.scalars(_REVEALING, {"schema": schema}):
        await run_sql(connection, statement)
