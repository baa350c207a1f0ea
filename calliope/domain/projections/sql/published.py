"""Warns of a view's tables that PostgreSQL publishes, and that lack what it needs to publish their changes."""

import logging
from collections.abc import Collection

from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncConnection

_WITHOUT_IDENTITY = text("""
SELECT DISTINCT schemaname::text, tablename::text, pg_table_is_visible(pg_class.oid),
    quote_ident(schemaname) || '.' || quote_ident(tablename)
FROM pg_publication_tables JOIN pg_publication USING (pubname) JOIN pg_namespace ON nspname = schemaname
JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = tablename
WHERE (pubupdate OR pubdelete) AND relreplident <> 'f' AND NOT EXISTS
    (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND (indisreplident OR indisprimary AND relreplident = 'd'))
ORDER BY 4
""")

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
