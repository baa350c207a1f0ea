"""`alembic_filter`: keeps Alembic's generated migrations away from the tables of views, journals and keys."""

from collections.abc import Callable
from functools import cache
from typing import Any

from sqlalchemy import Connection, FromClause, column, inspect, select, table

from calliope.domain.views.orm.mapped import definitions_in
from calliope.domain.views.tables.definitions import shadow_tables, table_names
from calliope.domain.views.tables.offsets import OFFSETS, owned_in

__all__ = ["alembic_filter"]

_PREFIX = "calliope_"

_STORES = {
    ("journal", "journal_id"): (
        *("journal", "writer", "stream", "event_type", "event", "event_key", "event_tag", "snapshot"),
        *("event_summary", "removed_range", "removed_start", "event_by_type"),
        *("replica", "replica_log", "log_entry", "stream_version", "crdt_state", "replica_fact"),
    ),
    ("key", "secret"): ("format", "key"),
}
"""The tables of a journal and of a key store, by a table and a column that identify them in any schema."""


def alembic_filter(
    connection: Connection, *definitions: type[Any] | FromClause | str
) -> Callable[[Any, str | None, str, bool, Any], bool]:
    """Return a function for the argument `include_object` of Alembic's `context.configure`.

    It hides the tables of journals, of key stores, of rebuilds, and of all views whose projections have run in this
    database. It reads the database only while Alembic generates a migration.

    Args:
        connection: the connection that Alembic uses.
        definitions: the classes, tables or SQL of views, as `SqlView` takes them. They are hidden even before their
            projection has run, so Alembic does not create those that are in its `MetaData`.

    Raises:
        TypeError: a definition is invalid.
    """
    keeps_case = connection.dialect.name == "postgresql"
    given = table_names(definitions_in(definitions), keeps_case=keeps_case)

    @cache
    def of_views(schema: str | None) -> frozenset[str]:
        usual = given | _claimed(connection, None)
        names = usual if schema is None else _claimed(connection, schema)
        prefix = f"{schema or connection.dialect.default_schema_name}."
        names |= {name.removeprefix(prefix) for name in usual if name.startswith(prefix)}
        if connection.dialect.name == "sqlite":
            virtual = "SELECT lower(name), sql FROM sqlite_master WHERE type = 'table' AND rootpage = 0"
            found = connection.exec_driver_sql(virtual)
            names = names.union(*[shadow_tables(name, sql) for name, sql in found if name in names])
        return names

    @cache
    def of_stores(schema: str | None) -> set[str]:
        return {name for sign, names in _STORES.items() if _has(connection, schema, *sign) for name in names}

    def include_object(found: Any, name: str | None, kind: str, reflected: bool, compare_to: Any) -> bool:  # noqa: FBT001
        schema, name = found.schema if kind == "table" else None, name or ""
        would_drop = reflected and compare_to is None
        if would_drop and (name.startswith(_PREFIX) or (schema or "").startswith(f"{_PREFIX}rebuild_")):
            return False
        if kind != "table":
            return True
        if would_drop and name in of_stores(schema):
            return False
        return (name if keeps_case else name.lower()) not in of_views(schema)

    return include_object


def _claimed(connection: Connection, schema: str | None) -> frozenset[str]:
    if not _has(connection, schema, OFFSETS.name, "owned"):
        return frozenset()
    claims = connection.execute(select(table(OFFSETS.name, column("owned"), schema=schema))).scalars()
    return frozenset(name for claim in claims for name in owned_in(claim) or ())


def _has(connection: Connection, schema: str | None, name: str, column_name: str) -> bool:
    inspector = inspect(connection)
    columns = inspector.get_columns(name, schema) if inspector.has_table(name, schema) else []
    return any(each["name"] == column_name for each in columns)
