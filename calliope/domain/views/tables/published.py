"""Keeps a view from stopping the subscribers of a publication, and warns where that needs an operator.

A subscriber stops at the first row of a table that it lacks, and a publication of all tables includes those of a
rebuild. PostgreSQL publishes no unlogged table, so there a rebuild fills unlogged ones.
"""

import logging
from collections.abc import Collection, Sequence
from graphlib import CycleError

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import run_sql
from calliope.domain.views.tables.offsets import OFFSETS
from calliope.domain.views.tables.postgres_shape import referred_first
from calliope.stores.postgres.client.outages import sqlstate_of

_WITHOUT_IDENTITY = text("""
SELECT DISTINCT schemaname::text, tablename::text, pg_table_is_visible(pg_class.oid),
    quote_ident(schemaname) || '.' || quote_ident(tablename)
FROM pg_publication_tables JOIN pg_publication USING (pubname) JOIN pg_namespace ON nspname = schemaname
JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = tablename
WHERE (pubupdate OR pubdelete) AND relreplident <> 'f' AND NOT EXISTS
    (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND (indisreplident OR indisprimary AND relreplident = 'd'))
ORDER BY 4
""")

_PUBLISHED = """
SELECT DISTINCT pg_class.oid::regclass::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
JOIN pg_publication_tables ON schemaname = nspname AND tablename = relname
"""
_PUBLISHED_AMONG = text(f"{_PUBLISHED} WHERE pg_class.oid::regclass::text = ANY (CAST(:tables AS text[])) ORDER BY 1")
# Through JSON, because PostgreSQL 14 lacks these columns.
_LIMITS = text("""
SELECT concat(quote_ident(pubname), ' had only', ' (' || (
    SELECT string_agg(quote_ident(name), ', ') FROM jsonb_array_elements_text(to_jsonb(shown) -> 'attnames') AS name
    WHERE to_jsonb(listed) ->> 'prattrs' IS NOT NULL
) || ')', ' WHERE ' || (to_jsonb(shown) ->> 'rowfilter'))
FROM pg_publication_tables AS shown JOIN pg_publication USING (pubname)
JOIN pg_publication_rel AS listed ON prpubid = pg_publication.oid JOIN pg_class ON pg_class.oid = prrelid
WHERE prrelid = CAST(:table AS regclass) AND tablename = relname
    AND quote_ident(schemaname) = relnamespace::regnamespace::text
    AND coalesce(to_jsonb(listed) ->> 'prattrs', to_jsonb(listed) ->> 'prqual') IS NOT NULL
ORDER BY 1
""")
_PUBLISHED_IN = text(f"{_PUBLISHED} WHERE nspname = :schema LIMIT 1")
_LOGGED_IN = text(
    "SELECT oid::regclass::text FROM pg_class"
    " WHERE relnamespace = CAST(:schema AS regnamespace) AND relkind = 'r' AND relpersistence = 'p'"
)

_REFERRED_BY_LOGGED = "42P16"

_logger = logging.getLogger(__name__)


async def warn_of_missing_identities(connection: AsyncConnection, tables: Collection[str]) -> None:
    """Log each of these tables whose rows cannot be updated or deleted. The names are those of `table_names`."""
    for schema, table, is_visible, quoted in await connection.execute(_WITHOUT_IDENTITY):
        if f"{schema}.{table}" in tables or (is_visible and table in tables):
            _logger.warning(
                "the view's table %s is published and has no primary key, so PostgreSQL refuses to update or delete its"
                " rows. Add a primary key to its definition and rebuild the view, or run: ALTER TABLE %s REPLICA"
                " IDENTITY FULL",
                quoted,
                quoted,
            )


async def unpublish(connection: AsyncConnection, schema: str) -> list[str]:
    """Make the empty tables of a rebuild unlogged if they are published. Return them, the referred ones first."""
    if not (await connection.execute(_PUBLISHED_IN, {"schema": schema})).first():
        return []
    logged = (await connection.execute(_LOGGED_IN, {"schema": schema})).scalars().all()
    try:
        tables = await referred_first(connection, schema, logged)
        async with connection.begin_nested():
            for table in reversed(tables):
                await run_sql(connection, f"ALTER TABLE {table} SET UNLOGGED")
    except (CycleError, DBAPIError) as error:
        if isinstance(error, DBAPIError) and sqlstate_of(error) != _REFERRED_BY_LOGGED:
            raise
        _logger.warning(
            "the rebuild in schema %s is published, because the foreign keys of its tables forbid unlogged ones. A"
            " subscriber stops until it has that schema with the view's tables and %s. To prevent this, publish FOR"
            " TABLES IN SCHEMA",
            schema,
            OFFSETS.name,
        )
        return []
    return tables


async def published_among(connection: AsyncConnection, tables: Sequence[str]) -> Sequence[str]:
    """Describe those of some tables that are published, with the column lists and row filters that go with them."""
    described = []
    for table in await connection.scalars(_PUBLISHED_AMONG, {"tables": list(tables)}):
        limits = await connection.scalars(_LIMITS, {"table": table})
        described.append(table + "".join(f" [publication {each}]" for each in limits))
    return described


def warn_of_new_tables(tables: Sequence[str]) -> None:
    """Log that a switch has replaced or added published tables. PostgreSQL tells subscribers nothing of that."""
    if tables:
        _logger.warning(
            "a rebuild has changed the definitions of published tables, and subscribers lack their new rows: %s. Add"
            " them again to each publication that lists its tables, with the same column list and row filter: without"
            " these, it publishes everything. Then drop them on each subscriber, create them with the new definitions,"
            " and run ALTER SUBSCRIPTION … REFRESH PUBLICATION",
            ", ".join(tables),
        )
