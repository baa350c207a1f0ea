"""Notices that a table of a view was dropped, as by a migration. The offset would claim events that it lacks."""

import logging
from collections.abc import Collection, Mapping

from sqlalchemy import Connection, func, inspect, select
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.lineage import STALE, Lineage
from calliope.domain.views.engines.postgres import is_postgres
from calliope.domain.views.tables.offsets import entry_of, keep_offset, other_entries

_logger = logging.getLogger(__name__)


async def missing_tables(connection: AsyncConnection, tables: Collection[str], places: Mapping[str, str]) -> set[str]:
    """Return those of the tables that CREATE TABLE would create. `places` is the result of `table_places`."""
    usual = await connection.scalar(select(func.current_schema())) if tables and is_postgres(connection) else None
    if connection.dialect.name == "sqlite":  # a look at temporary tables would make it refuse `PRAGMA temp_store`
        usual = "main"

    def missing(synchronous: Connection) -> set[str]:
        inspector = inspect(synchronous)
        parts = {table: places.get(table, table).rpartition(".") for table in tables}
        return {table for table, (schema, _, name) in parts.items() if not inspector.has_table(name, schema or usual)}

    return await connection.run_sync(missing)


async def disown_views_of(connection: AsyncConnection, created: Collection[str]) -> None:
    """Mark each view as one that must be rebuilt if it had filled a table that this transaction has created."""
    for name, seen in (await other_entries(connection, "")).items():
        if (seen.owned or frozenset()).isdisjoint(created):
            continue
        entry = await entry_of(connection, name, locked=True)  # a switch may have changed it meanwhile
        if entry.position and (lost := sorted((entry.owned or frozenset()).intersection(created))):
            stale = Lineage(STALE, version=Lineage.parse(entry.lineage or "").version)
            await keep_offset(connection, name, 0, str(stale))
            _logger.warning(
                "the tables %s of projection %r were dropped, so its view needs a rebuild. If a migration of Alembic"
                " has dropped them, use alembic_filter",
                lost,
                name,
            )
