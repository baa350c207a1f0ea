"""Reads the definitions of a view's tables from PostgreSQL's catalogs, without the names of their schemas."""

from collections.abc import Collection, Sequence
from graphlib import TopologicalSorter
from typing import Any, NamedTuple

from sqlalchemy import Row, text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.offsets import OFFSETS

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
# A view can only use older ones, so the order of their numbers is one in which to refresh them.
_MATERIALIZED = text(
    """
    SELECT quote_ident(new.relname) AS name,
        replace(pg_get_viewdef(new.oid), new.relnamespace::regnamespace || '.', '')
            = pg_get_viewdef(serving) AS is_alike,
        coalesce((SELECT relispopulated FROM pg_class WHERE oid = serving), false) OR new.relispopulated AS has_rows
    FROM pg_class AS new, to_regclass(quote_ident(new.relname)) AS serving
    WHERE new.relnamespace = CAST(:schema AS regnamespace) AND new.relkind = 'm' ORDER BY new.oid
    """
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


async def materialized_in(connection: AsyncConnection, schema: str) -> Sequence[Row[Any]]:
    """Return a rebuild's materialized views. Each has a quoted `name`, `is_alike` and `has_rows`, here or in use."""
    return (await connection.execute(_MATERIALIZED, {"schema": schema})).all()


async def are_alike(connection: AsyncConnection, tables: Sequence[Counterparts]) -> bool:
    """Return whether each table is defined like the current one, which may have more indexes and triggers."""
    for rebuilt, serving in tables:
        if serving is None:
            return False
        new, old = [(await connection.execute(_SHAPE, {"relation": name})).one() for name in (rebuilt, serving)]
        if new[:2] != old[:2] or not set(new[2]) <= set(old[2]):
            return False
    return True
