"""Foreign keys with an action, such as ON DELETE CASCADE. SQLite may ignore them, and a rebuild must not fire them."""

import logging
from collections.abc import Collection, Sequence

from sqlalchemy import ForeignKeyConstraint, Table, text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.errors import ProjectionError
from calliope.domain.views.engines.engine import schema_map

_IGNORED = text(
    "SELECT DISTINCT lower(listed.name) FROM sqlite_master AS listed, pragma_foreign_key_list(listed.name) AS found"
    " WHERE listed.type = 'table' AND NOT (SELECT foreign_keys FROM pragma_foreign_keys)"
    " AND (found.on_delete NOT IN ('NO ACTION', 'RESTRICT') OR found.on_update NOT IN ('NO ACTION', 'RESTRICT'))"
)
_FROM_OUTSIDE = text(
    "WITH own AS (SELECT CAST(unnest(CAST(:tables AS text[])) AS regclass) AS relation)"
    " SELECT conname::text, conrelid::regclass::text, confrelid::regclass::text FROM pg_constraint"
    " WHERE contype = 'f' AND confdeltype IN ('c', 'n', 'd') AND conparentid = 0"
    " AND confrelid IN (TABLE own) AND conrelid NOT IN (TABLE own) ORDER BY 1"
)

_logger = logging.getLogger(__name__)


def needs_enforcing(tables: Collection[Table]) -> bool:
    """Return whether SQLite must enforce the foreign keys of these tables, because one of them has an action.

    It cannot if a key refers to another table: the file of a rebuild lacks that table.
    """
    keys = [key for table in tables for key in table.foreign_keys]
    names = {table.fullname for table in tables}
    is_closed = all(key.target_fullname.rpartition(".")[0] in names for key in keys)
    return is_closed and any(key.ondelete or key.onupdate for key in keys)


def late_actions(connection: AsyncConnection, tables: Collection[Table]) -> list[tuple[str, str]]:
    """Return the table and the SQL for each foreign key that has an action, and that CREATE TABLE leaves out.

    Those are the keys with `use_alter`. SQLAlchemy's `AddConstraint` would change the application's constraint.
    """
    dialect, schemas = connection.dialect, schema_map(connection)
    compiler = dialect.ddl_compiler(dialect, None, schema_translate_map=schemas)  # type: ignore[arg-type]

    def addition(key: ForeignKeyConstraint) -> str:
        sql = f"ALTER TABLE {compiler.preparer.format_table(key.table)} ADD {compiler.process(key)}"
        return compiler.preparer._render_schema_translates(sql, schemas) if schemas else sql  # noqa: SLF001 - no public way

    return [
        (table.fullname, addition(key))
        for table in tables
        for key in table.foreign_key_constraints
        if dialect.supports_alter and key.use_alter and (key.ondelete or key.onupdate)
    ]


async def warn_of_ignored_actions(connection: AsyncConnection, tables: Collection[str]) -> None:
    """Log a warning if SQLite ignores the action of a foreign key in one of these tables."""
    if ignored := sorted(name for name in (await connection.execute(_IGNORED)).scalars() if name in tables):
        _logger.warning(
            "SQLite ignores ON DELETE and ON UPDATE in the tables %s of this view, so their rows stay when the row to"
            " which they refer is deleted. Let the handlers change these rows, and remove the clause; or give SqlView"
            " a path and mapped classes that refer only to each other",
            ignored,
        )


async def check_unreferenced(connection: AsyncConnection, name: str, tables: Sequence[str]) -> None:
    """Raise `ProjectionError` if PostgreSQL would change another table when the rows of these tables are deleted."""
    if found := (await connection.execute(_FROM_OUTSIDE, {"tables": list(tables)})).first():
        key, outside, own = found
        raise ProjectionError(
            name,
            f"cannot be rebuilt: replacing the rows of {own} would delete or change rows of {outside}, through its"
            f" foreign key {key!r}; nothing was changed. Drop that constraint: no other table should refer to a view",
        )
