"""Keeps the protection of the SQL views and functions that definitions replace at each start, on PostgreSQL.

`CREATE OR REPLACE` resets options such as `security_invoker`. `DROP` and `CREATE` also reset the owner, and bring back
default privileges. As in a switch, what the definitions state wins.
"""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import run_sql

ROLE = "CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END"
"""SQL for the name of the role in a row of `aclexplode`."""

SET_PATH = """'SET ' || replace(setting, '=""', '=''''')"""
"""SQL that turns a function's stored search path into a clause. An empty one is stored in a form that SET refuses."""

_MENTIONED = """
    SELECT objects.* FROM (
        SELECT oid, 'TABLE' AS kind, oid::regclass::text AS name, relname AS word, relnamespace AS schema,
            relowner AS owner, relacl AS rights, relkind = 'v' AS is_view,
            CASE relkind WHEN 'v' THEN reloptions END AS settings
        FROM pg_class WHERE relkind IN ('v', 'm')
        UNION ALL SELECT oid, 'ROUTINE', oid::regprocedure::text, proname, pronamespace, proowner,
            coalesce(proacl, acldefault('f', proowner)), false, proconfig
        FROM pg_proc
    ) AS objects JOIN pg_namespace ON pg_namespace.oid = schema
    WHERE objects.oid >= 16384 AND strpos(lower(:sql), lower(replace(word, '"', '""'))) > 0
        AND (nspname = ANY (current_schemas(false)) OR strpos(lower(:sql), lower(nspname)) > 0)"""
# No such option exists, so this only waits for a migration of the SQL view. LOCK would also lock its tables.
_LOCKS = text(
    f"SELECT format('ALTER VIEW %s RESET (calliope)', name) FROM ({_MENTIONED}) AS old"
    " WHERE is_view AND pg_has_role(owner, 'USAGE') ORDER BY 1"
)
_BEFORE = text(f"SELECT json_agg(old)::text FROM ({_MENTIONED}) AS old")
_REPAIRS = text(
    f"""
    WITH pairs AS (
        SELECT new.*, old.oid <> new.oid AS is_new, old.owner AS old_owner, old.rights AS old_rights,
            old.settings AS old_settings
        FROM ({_MENTIONED}) AS new JOIN json_to_recordset(CAST(CAST(:before AS text) AS json))
            AS old (oid oid, name text, owner oid, rights aclitem[], settings text[]) USING (name)
    ), lost AS (
        SELECT * FROM pairs, unnest(old_settings) AS setting
        WHERE strpos(concat(settings), split_part(setting, '=', 1)) = 0
    )
    SELECT format('ALTER VIEW %s SET (%s)', name, setting), 1 AS step FROM lost WHERE is_view
    UNION SELECT format('ALTER ROUTINE %s %s', name, {SET_PATH}), 1 FROM lost JOIN pg_proc USING (oid)
    WHERE prosecdef AND starts_with(setting, 'search_path=')
    UNION SELECT format('REVOKE %s ON %s %s FROM %s', privilege_type, kind, name, {ROLE}), 1 FROM pairs, LATERAL (
        SELECT grantee, privilege_type FROM pg_default_acl, aclexplode(defaclacl)
        WHERE defaclrole = owner AND defaclnamespace IN (0, schema)
            AND defaclobjtype::text = CASE kind WHEN 'TABLE' THEN 'r' ELSE 'f' END
        UNION SELECT 0, 'EXECUTE' WHERE kind = 'ROUTINE'
        EXCEPT SELECT grantee, privilege_type FROM aclexplode(nullif(old_rights, '{{}}'))
    ) AS revoked WHERE is_new AND grantee <> owner
    UNION SELECT format('ALTER %s %s OWNER TO %s', kind, name, old_owner::regrole), 2 FROM pairs
    WHERE is_new AND owner <> old_owner AND pg_get_userbyid(owner) = current_user
    ORDER BY step, 1
    """
)


@asynccontextmanager
async def keeping_protection(connection: AsyncConnection, sql: str) -> AsyncIterator[None]:
    """Put back, in the same transaction, the protection that is lost while the block runs some SQL."""
    before = None
    if re.search(r"(?i)\b(REPLACE|DROP)\b", sql):
        for lock in await connection.scalars(_LOCKS, {"sql": sql}):
            await run_sql(connection, lock)
        before = await connection.scalar(_BEFORE, {"sql": sql})
    yield
    if before is not None:
        for repair in await connection.scalars(_REPAIRS, {"sql": sql, "before": before}):
            await run_sql(connection, repair)
