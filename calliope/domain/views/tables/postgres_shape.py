"""Reads the definitions of a view's tables from PostgreSQL's catalogs, without the names of their schemas."""

import json
from collections.abc import Collection, Sequence
from graphlib import TopologicalSorter
from typing import Any, NamedTuple

from sqlalchemy import Row, text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import quoted
from calliope.domain.views.tables.offsets import OFFSETS

COUNTERPARTS = (
    "pg_class AS new JOIN pg_class AS old ON new.relnamespace = CAST(:schema AS regnamespace)"
    f" AND new.relname <> '{OFFSETS.name}' AND new.relkind IN ('r', 'p', 'v', 'm', 'S')"
    " AND old.oid = to_regclass(quote_ident(new.relname))"
)
"""SQL that joins each relation in the schema of a rebuild with the one that it replaces."""

_TABLES = text(
    "SELECT oid::regclass::text, to_regclass(quote_ident(relname))::text FROM pg_class"
    " WHERE relnamespace = CAST(:schema AS regnamespace) AND relkind IN ('r', 'p') AND NOT relispartition"
    " AND relname <> :offsets ORDER BY relname"
)
_SHAPE = text(
    """
    SELECT replace(columns, schema, ''),
        ARRAY(SELECT replace(pg_get_constraintdef(oid), schema, '') FROM pg_constraint WHERE conrelid = relation
            UNION SELECT replace(pg_get_indexdef(indexrelid), schema, '') FROM pg_index
            WHERE indrelid = relation AND indisunique ORDER BY 1),
        ARRAY(SELECT replace(pg_get_indexdef(indexrelid), schema, '') FROM pg_index WHERE indrelid = relation
            UNION SELECT replace(pg_get_triggerdef(oid), schema, '') FROM pg_trigger
            WHERE tgrelid = relation AND NOT tgisinternal)
    FROM (
        SELECT pg_class.oid AS relation, quote_ident(nspname) || '.' AS schema, (
            SELECT string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod), attnotnull,
                attidentity, attgenerated, attcollation, pg_get_expr(adbin, adrelid)), ', ' ORDER BY attnum)
            FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
            WHERE attrelid = pg_class.oid AND attnum > 0 AND NOT attisdropped
        ) AS columns
        FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE pg_class.oid = CAST(:relation AS regclass)
    ) AS described
    """
)
_REFERENCES = text(
    "SELECT conrelid::regclass::text, confrelid::regclass::text FROM pg_constraint"
    " WHERE contype = 'f' AND connamespace = CAST(:schema AS regnamespace) AND conrelid <> confrelid"
)
_MATERIALIZED = text(
    """
    SELECT oid::regclass::text AS name, (
        SELECT bool_and(has_table_privilege(catalog, 'SELECT'))
        FROM unnest(ARRAY['pg_depend', 'pg_inherits', 'pg_operator', 'pg_proc', 'pg_rewrite']) AS catalog
    ) AS may_follow
    FROM pg_class WHERE relkind = 'm' AND NOT starts_with(relnamespace::regnamespace::text, 'calliope_rebuild_')
    ORDER BY oid"""
)
# The catalog does not know what a function reads, so every function that a user has defined counts. A compiled
# function counts only if it takes a query or a table as a text.
_USERS = text(
    """
    WITH RECURSIVE relatives (id) AS (
        SELECT to_regclass(json_array_elements_text(CAST(CAST(:names AS text) AS json)))::oid
        UNION SELECT CASE id WHEN inhrelid THEN inhparent ELSE inhrelid END
        FROM relatives JOIN pg_inherits ON id IN (inhrelid, inhparent)
    ), functions AS (
        SELECT tableoid AS catalog, oid AS id FROM pg_proc WHERE oid >= 16384 AND probin IS NULL
    ), users (catalog, id) AS (
        SELECT 'pg_class'::regclass::oid, id FROM relatives UNION SELECT * FROM functions
        UNION SELECT tableoid, oid FROM pg_operator WHERE oprcode::oid IN (SELECT id FROM functions)
        UNION SELECT 'pg_class'::regclass, ev_class FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ (
            SELECT 'funcid (' || string_agg(oid::text, '|') || ') ' FROM pg_proc
            WHERE proname ~ '_to_xml|^(dblink|crosstab|connectby|ts_stat)'
        )
        UNION SELECT 'pg_class'::regclass, ev_class FROM users JOIN pg_depend ON refclassid = catalog AND refobjid = id
        JOIN pg_rewrite r ON classid = r.tableoid AND objid = r.oid
    )
    SELECT id::regclass::text FROM users WHERE catalog = 'pg_class'::regclass"""
)
_DEPENDENT = text(
    """
    WITH RECURSIVE relatives (id) AS (
        SELECT to_regclass(json_array_elements_text(CAST(CAST(:names AS text) AS json)))::oid
        UNION SELECT CASE id WHEN inhrelid THEN inhparent ELSE inhrelid END
        FROM relatives JOIN pg_inherits ON id IN (inhrelid, inhparent)
    ), users (id, depth) AS (
        SELECT id, 0 FROM relatives
        UNION SELECT ev_class, depth + 1 FROM users
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = id
        JOIN pg_rewrite r ON classid = r.tableoid AND objid = r.oid WHERE ev_class <> id AND depth < 100
    )
    SELECT oid::regclass::text AS name, relispopulated AS is_filled, pg_has_role(relowner, 'USAGE') AS is_owner
    FROM pg_class JOIN (SELECT id, max(depth) AS depth FROM users GROUP BY id) AS deepest ON id = oid
    WHERE relkind = 'm' AND NOT starts_with(relnamespace::regnamespace::text, 'calliope_rebuild_')
    ORDER BY depth, oid"""
)


class Counterparts(NamedTuple):
    """A table of a rebuilt view and the current table with the same name, if there is one; both as quoted SQL names."""

    rebuilt: str
    serving: str | None


async def tables_of(connection: AsyncConnection, schema: str) -> list[Counterparts]:
    """Return the tables in a schema, each after the tables to which it refers.

    Raises:
        CycleError: the references form a circle.
    """
    found = await connection.execute(_TABLES, {"schema": schema, "offsets": OFFSETS.name})
    tables = {rebuilt: Counterparts(rebuilt, serving) for rebuilt, serving in found}
    return [tables[name] for name in await referred_first(connection, schema, tables)]


async def referred_first(connection: AsyncConnection, schema: str, tables: Collection[str]) -> list[str]:
    """Return tables of a schema, each after those to which it refers.

    Raises:
        CycleError: the references form a circle.
    """
    order = TopologicalSorter[str](dict.fromkeys(tables, ()))
    for referring, referred in await connection.execute(_REFERENCES, {"schema": schema}):
        if referred in tables:
            order.add(referring, referred)
    return [name for name in order.static_order() if name in tables]


async def materialized_from(connection: AsyncConnection, places: Collection[str]) -> Sequence[Row[Any]]:
    """Return the materialized views that are known to read some tables, each after those that it reads."""
    found = (await connection.execute(_MATERIALIZED)).all()
    if not found or not found[0].may_follow:
        return []
    return (await connection.execute(_DEPENDENT, {"names": json.dumps(spellings(places))})).all()


async def materialized_over(connection: AsyncConnection, places: Collection[str]) -> list[str]:
    """Return the materialized views that may have rows of some tables. If the role cannot tell, return all."""
    found = (await connection.execute(_MATERIALIZED)).all()
    if not found or not found[0].may_follow:
        return [each.name for each in found]
    users = set(await connection.scalars(_USERS, {"names": json.dumps(spellings(places))}))
    return [each.name for each in found if each.name in users]


def spellings(places: Collection[str]) -> list[str]:
    """Return the quoted names that values of `table_places` may stand for. A dot can be a part of a name."""
    readings = (each for place in places for each in ([place], place.rsplit(".", 1), place.split(".", 1)))
    return sorted({".".join(map(quoted, parts)) for parts in readings})


async def are_alike(connection: AsyncConnection, tables: Sequence[Counterparts]) -> bool:
    """Return whether each table is defined like the current one, which may have more indexes and triggers."""
    for rebuilt, serving in tables:
        if serving is None:
            return False
        new, old = [(await connection.execute(_SHAPE, {"relation": name})).one() for name in (rebuilt, serving)]
        if new[:2] != old[:2] or not set(new[2]) <= set(old[2]):
            return False
    return True
