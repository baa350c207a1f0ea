"""What the old tables of a view have beyond the new definitions, when a switch replaces them.

An operator may have added it, or the new version may have removed it; the database does not tell which. A plain index
changes no result, so it is created again. A trigger or a constraint could break the new handlers, so it is only logged.
"""

import logging
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError, OperationalError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import quoted, run_sql
from calliope.domain.views.tables.definitions import without_comments
from calliope.domain.views.tables.postgres_shape import COUNTERPARTS
from calliope.stores.postgres.client.outages import sqlstate_of

TOO_LARGE = "54000"
"""PostgreSQL's code for a value that an index cannot hold."""

# Each row has a statement for the old table and, for a plain index, one for the rebuilt table.
# A B-tree holds about 2,700 bytes, or 670 characters. If a column has outgrown that, a later event could fail.
_IN_POSTGRES = text(
    f"""
    WITH parts (relation, name, body, sql, is_plain) AS NOT MATERIALIZED (
        SELECT indrelid, relname, concat(CASE WHEN indisunique THEN 'UNIQUE' END,
            substring(sql FROM '^(?:[^"(]|"[^"]*")*( USING .*)$')), sql, NOT indisunique
        FROM pg_index JOIN pg_class ON oid = indexrelid, pg_get_indexdef(oid) AS sql
        WHERE indisvalid AND NOT relispartition
            AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND contype <> 'f')
        UNION ALL SELECT conrelid, conname, pg_get_constraintdef(oid),
            format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid)), false
        FROM pg_constraint WHERE contype NOT IN ('n', 't')
        UNION ALL SELECT tgrelid, tgname, NULL, pg_get_triggerdef(oid), false FROM pg_trigger WHERE NOT tgisinternal
    )
    SELECT sql, CASE WHEN is_plain THEN format('CREATE INDEX %I ON %s%s', name, new.oid::regclass, body) END,
        starts_with(body, ' USING btree') AND EXISTS (
            SELECT FROM pg_index JOIN pg_class AS listed ON listed.oid = indexrelid AND listed.relname = had.name
                JOIN pg_attribute AS short ON short.attrelid = indrelid AND short.attnum = ANY (indkey)
                JOIN pg_attribute AS long ON long.attrelid = new.oid AND long.attname = short.attname
            WHERE indrelid = old.oid AND long.atttypid IN ('text'::regtype, 'varchar'::regtype) AND short.atttypmod > 0
                AND long.atttypmod NOT BETWEEN 0 AND greatest(670, short.atttypmod)
        )
    FROM {COUNTERPARTS}, LATERAL (SELECT * FROM parts WHERE relation = old.oid OFFSET 0) AS had
    WHERE NOT EXISTS (
        SELECT FROM parts WHERE relation = new.oid
            AND (name = had.name OR replace(body, new.relnamespace::regnamespace || '.', '') = had.body) OFFSET 0
    ) ORDER BY 1
    """
)
# SQLite takes a quoted name for a text if there is no such column, so it would accept an index on a removed column.
_IN_SQLITE = """
    SELECT sql, NOT EXISTS (
        SELECT 1 FROM pragma_index_info(old.name, 'main')
        WHERE lower(name) NOT IN (SELECT lower(name) FROM pragma_table_xinfo(old.tbl_name, 'rebuilt'))
    ) FROM main.sqlite_schema AS old
    WHERE type IN ('index', 'trigger') AND sql IS NOT NULL AND name NOT GLOB 'calliope_*'
        AND tbl_name <> 'calliope_projection' AND lower(tbl_name) IN (SELECT lower(name) FROM rebuilt.sqlite_schema)
        AND lower(name) NOT IN (SELECT lower(name) FROM rebuilt.sqlite_schema)"""
_TABLES_IN_SQLITE = (
    "SELECT old.sql, new.sql FROM main.sqlite_schema AS old JOIN rebuilt.sqlite_schema AS new"
    " ON lower(old.name) = lower(new.name) WHERE old.type = 'table' AND new.type = 'table'"
)
_CONSTRAINTS = re.compile(r"\b(?:CHECK|UNIQUE|REFERENCES)\b")

_UNFIT = "an index does not fit the rebuilt table, so the switch drops it: %s"

_logger = logging.getLogger(__name__)


async def keep_in_postgres(connection: AsyncConnection, schema: str) -> list[str]:
    """Give the tables in the schema of a rebuild the plain indexes of the current ones. Return the SQL of the rest."""
    found = (await connection.execute(_IN_POSTGRES, {"schema": schema})).all()
    for sql, index, is_outgrown in found:
        if index and is_outgrown:
            _logger.info(_UNFIT, sql)
        elif index:
            await create_indexes(connection, [index])
    return [sql for sql, index, _ in found if not index]


async def find_in_sqlite(connection: AsyncConnection) -> tuple[list[str], list[str]]:
    """Return the SQL of what the attached file `rebuilt` lacks: the plain indexes, and the rest."""
    indexes, lost = [], []
    for sql, has_columns in await connection.execute(text(_IN_SQLITE)):
        if not has_columns:
            _logger.info(_UNFIT, sql)
        elif sql.startswith("CREATE INDEX"):
            indexes.append(sql)
        else:
            lost.append(sql)
    for old, new in await connection.execute(text(_TABLES_IN_SQLITE)):  # SQLite has no list of constraints
        before, after = (Counter(_CONSTRAINTS.findall(without_comments(sql).upper())) for sql in (old, new))
        lost += [f"a {word} constraint of {' '.join(old.split())}" for word in before - after]
    return indexes, lost


async def create_indexes(connection: AsyncConnection, statements: Sequence[str]) -> None:
    """Create those indexes that fit their rebuilt tables."""
    for statement in statements:
        try:
            async with connection.begin_nested():
                await run_sql(connection, statement)
        except DBAPIError as error:
            is_invalid = (sqlstate_of(error) or "").startswith(
                ("22", TOO_LARGE, "42")
            )  # of the data, or of the statement
            if not is_invalid and getattr(error.orig, "sqlite_errorname", "") != "SQLITE_ERROR":
                raise
            _logger.info(_UNFIT, statement)


async def broken_views(connection: AsyncConnection) -> set[str]:
    """Return the SQL views that SQLite cannot run. It lets a table go although a view depends on it."""
    broken = set((await run_sql(connection, "SELECT name FROM main.sqlite_schema WHERE type = 'view'")).scalars())
    for view in sorted(broken):
        with suppress(OperationalError):
            await run_sql(connection, f"SELECT * FROM main.{quoted(view)} LIMIT 0")
            broken.remove(view)
    return broken


def warn_of_losses(name: str, lost: Sequence[str], broken: Sequence[str] = ()) -> None:
    """Log what the switch of a projection has dropped, and the SQL views that it has broken."""
    if lost:
        _logger.warning(
            "the rebuild of projection %r has dropped what its definitions lack: %s. If you still need that, add it to"
            " the definitions",
            name,
            "; ".join(lost),
        )
    if broken:
        _logger.warning(
            "the rebuild of projection %r has removed tables or columns that the SQL views %s read. Change or drop"
            " them",
            name,
            broken,
        )
