"""Gives the rebuilt objects of a view on PostgreSQL the protection of those that they replace.

Invariant: a switch gives no role more access. If a statement from here fails, the switch is refused.

PostgreSQL writes the statements itself, so names and expressions are quoted as it needs them.
"""

from collections.abc import Collection, Sequence

from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.errors import ProjectionError
from calliope.domain.views.engines.engine import run_sql
from calliope.domain.views.tables.postgres_shape import COUNTERPARTS
from calliope.domain.views.tables.redefined import ROLE, SET_PATH

_GRANTEE = f"{ROLE} || CASE WHEN is_grantable THEN ' WITH GRANT OPTION' ELSE '' END"
_ROUTINES = """pg_proc AS new JOIN pg_proc AS old ON new.pronamespace = CAST(:schema AS regnamespace)
    AND old.oid = to_regprocedure(quote_ident(new.proname) || '(' || oidvectortypes(new.proargtypes) || ')')"""

# Step 1 takes back default privileges, which an operator may have revoked from the old object.
# In step 4, a table takes its sequences along, so it comes first. In steps 2 and 3, the definitions win.
_PROTECTION = text(
    f"""
    WITH objects (kind, name, old_owner, new_owner, old_rights, new_rights) AS (
        SELECT CASE old.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, old.oid::regclass::text,
            old.relowner, new.relowner, old.relacl, new.relacl
        FROM {COUNTERPARTS}
        UNION ALL SELECT 'ROUTINE', old.oid::regprocedure::text, old.proowner, new.proowner,
            coalesce(old.proacl, acldefault('f', old.proowner)), coalesce(new.proacl, acldefault('f', new.proowner))
        FROM {_ROUTINES}
    )
    SELECT format('REVOKE ALL ON %s %s FROM %s', kind, name, {ROLE}), 1 AS step
    FROM objects, aclexplode(new_rights) WHERE grantee <> new_owner
    UNION SELECT format('ALTER TABLE %s %s ROW LEVEL SECURITY', old.oid::regclass, verb), 2
    FROM {COUNTERPARTS}, LATERAL (VALUES ('ENABLE', old.relrowsecurity), ('FORCE', old.relforcerowsecurity))
        AS flags (verb, is_set) WHERE is_set
    UNION SELECT format('ALTER VIEW %s SET (%s)', old.oid::regclass, setting), 2
    FROM {COUNTERPARTS}, unnest(old.reloptions) AS setting
    WHERE old.relkind = 'v' AND strpos(concat(new.reloptions), split_part(setting, '=', 1)) = 0
    UNION SELECT format('ALTER ROUTINE %s %s', old.oid::regprocedure, {SET_PATH}), 2
    FROM {_ROUTINES}, unnest(old.proconfig) AS setting
    WHERE new.prosecdef AND starts_with(setting, 'search_path=') AND strpos(concat(new.proconfig), 'search_path=') = 0
    UNION SELECT format('CREATE POLICY %I ON %s AS %s FOR %s TO %s%s%s', polname, old.oid::regclass,
        CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
        CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE'
            WHEN '*' THEN 'ALL' END,
        (SELECT string_agg({ROLE}, ', ') FROM unnest(polroles) AS grantee),
        ' USING (' || pg_get_expr(polqual, polrelid) || ')',
        ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')'), 3
    FROM {COUNTERPARTS} JOIN pg_policy ON polrelid = old.oid
    WHERE polname NOT IN (SELECT polname FROM pg_policy WHERE polrelid = new.oid)
    UNION SELECT format('ALTER %s %s OWNER TO %s', kind, name, old_owner::regrole), 4 + (kind = 'SEQUENCE')::int
    FROM objects WHERE old_owner <> new_owner
    UNION SELECT format('GRANT %s ON %s %s TO %s', privilege_type, kind, name, {_GRANTEE}), 6
    FROM objects, aclexplode(old_rights) WHERE grantee <> old_owner
    UNION SELECT format('GRANT %s (%I) ON %s TO %s', privilege_type, attname, old.oid::regclass, {_GRANTEE}), 6
    FROM {COUNTERPARTS} JOIN pg_attribute ON attrelid = old.oid AND NOT attisdropped, aclexplode(attacl)
    WHERE attname IN (SELECT attname FROM pg_attribute WHERE attrelid = new.oid)
    ORDER BY step, 1
    """
)
_LOCKS = text(
    f"SELECT format('LOCK TABLE %s', old.oid::regclass) FROM {COUNTERPARTS}"
    " WHERE old.relkind IN ('r', 'p') AND NOT old.relispartition ORDER BY 1"
)
_FORCED = text(
    "SELECT oid::regclass::text FROM unnest(CAST(:tables AS text[])) AS name JOIN pg_class ON oid = to_regclass(name)"
    " WHERE row_security_active(oid) AND pg_has_role(relowner, 'USAGE')"
)
_SECURED = text(
    "SELECT name FROM unnest(CAST(:tables AS text[])) AS name JOIN pg_class ON oid = to_regclass(quote_ident(name))"
    " WHERE relrowsecurity"
)


async def read_protection(connection: AsyncConnection, schema: str) -> Sequence[str]:
    """Return the statements to run when the objects of a schema have replaced the current ones."""
    for lock in await connection.scalars(_LOCKS, {"schema": schema}):  # a policy that is added later would be missed
        await run_sql(connection, lock)
    return (await connection.scalars(_PROTECTION, {"schema": schema})).all()


async def lift_forced_security(connection: AsyncConnection, tables: Sequence[str]) -> list[str]:
    """Let the owner of tables see all their rows. Return the statements that must undo this before the commit."""
    forced = (await connection.scalars(_FORCED, {"tables": list(tables)})).all()
    for table in forced:
        await run_sql(connection, f"ALTER TABLE {table} NO FORCE ROW LEVEL SECURITY")
    return [f"ALTER TABLE {table} FORCE ROW LEVEL SECURITY" for table in forced]


async def check_successors(
    connection: AsyncConnection, name: str, dropped: Collection[str], added: Collection[str]
) -> None:
    """Raise `ProjectionError` if the rows of a table with row-level security may move into a table without it."""
    secured = set(await connection.scalars(_SECURED, {"tables": [*dropped, *added]}))
    if (old := secured.intersection(dropped)) and (new := set(added) - secured):
        raise ProjectionError(
            name,
            f"drops {min(old)}, which has row-level security, and adds {min(new)}, which has none; the old view stays."
            " Enable it for the new table, or drop the old table yourself",
        )
