"""`Fence`: keeps a rebuild on PostgreSQL from changing the tables in use. The locks of a batch show that."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from sqlalchemy import Connection, text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.errors import ProjectionError
from calliope.domain.views.engines.postgres import schema_beside

_MAY_SEE_LOCKS = text(
    "SELECT has_table_privilege('pg_locks', 'SELECT') AND has_function_privilege('pg_lock_status()', 'EXECUTE')"
)
# The action of a foreign key locks a table also if it changes no row.
_LOCKED_TABLES = text("""
    WITH own AS (SELECT relation, mode, mode = 'RowExclusiveLock' AS writes FROM pg_locks WHERE pid = pg_backend_pid())
    SELECT nspname, relname, own.mode = 'AccessExclusiveLock', own.writes AND NOT EXISTS (
        SELECT FROM pg_constraint JOIN own parent ON parent.relation = confrelid AND parent.writes
        WHERE conrelid = own.relation AND confrelid <> conrelid
    )
    FROM own JOIN pg_class ON pg_class.oid = relation JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname <> :beside AND NOT starts_with(nspname, 'pg_')""")
_VISIBLE = text("SELECT oid::bigint, relname::text FROM pg_class WHERE pg_table_is_visible(oid)")
_ALTERED = text("SELECT relation::bigint FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'")
_IN_USE = "has changed the table {!r} that is in use. Name it without a schema, and leave the search path as it is"
_READS_IN_USE = "has read or altered the table {!r} that is in use, in place of its own. Name it without a schema"
_OUTSIDE = (
    "has altered or locked the table {!r}, which is not among the definitions of its SqlView. That table keeps its"
    " rows, also those of forgotten people, and gets all events again. If the view alone fills it, pass its definition"
)
_CHANGES_OUTSIDE = (
    "has changed the table {!r}, which is not among the definitions of its SqlView. That table would get all events"
    " again, and keep the rows of forgotten people. Pass its definition, or change it in another projection"
)
_UNCHECKED = "cannot check that its handlers leave the tables in use alone, because its role may not read pg_locks"

_logger = logging.getLogger(__name__)


@dataclass
class Fence:
    """The check of one rebuild.

    Attributes:
        name: the projection.
        beside: the schema of the rebuild.
        tables: the names of the view's tables.
        is_strict: refuse also what a rebuild only warns of. `verify` must change nothing.
    """

    name: str
    beside: str
    tables: frozenset[str]
    is_strict: bool = False
    _warned: set[str] = field(default_factory=set)

    @asynccontextmanager
    async def defining(self, connection: AsyncConnection) -> AsyncIterator[None]:
        """If strict, refuse definitions that reach what is in use. `DROP … IF EXISTS` finds that on the search path."""
        if not self.is_strict or not await connection.scalar(_MAY_SEE_LOCKS):
            yield
            return
        in_use = {row.oid: row.relname for row in await connection.execute(_VISIBLE)}
        yield
        if altered := [in_use[each] for each in await connection.scalars(_ALTERED) if each in in_use]:
            raise ProjectionError(
                self.name,
                f"cannot be verified: its definitions would drop or alter {min(altered)}, which is in use; nothing was"
                " changed. Use CREATE OR REPLACE or IF NOT EXISTS",
            )

    def __call__(self, connection: Connection) -> str:
        """Return why the open transaction must not be committed, or an empty text."""
        doubts, outside = set[str](), ""
        if connection.scalar(_MAY_SEE_LOCKS):
            connection.exec_driver_sql("SET CONSTRAINTS ALL IMMEDIATE")  # so deferred triggers run before the check
            for schema, table, is_altered, is_changed in connection.execute(_LOCKED_TABLES, {"beside": self.beside}):
                is_in_use = table in self.tables and schema_beside(schema, self.name) == self.beside
                if is_in_use and is_changed:
                    return f"the rebuild {_IN_USE.format(table)}"
                if is_changed:
                    outside = _CHANGES_OUTSIDE.format(f"{schema}.{table}")
                if is_in_use or is_altered:
                    doubts.add((_READS_IN_USE if is_in_use else _OUTSIDE).format(f"{schema}.{table}"))
        else:
            doubts.add(_UNCHECKED)
        if (outside or doubts) and self.is_strict:
            return f"the scratch copy was rolled back, because it {outside or min(doubts)}"
        if outside:
            return f"the rebuild {outside}"
        for doubt in sorted(doubts - self._warned):
            _logger.warning("the rebuild of projection %r %s", self.name, doubt)
        self._warned |= doubts
        return ""
