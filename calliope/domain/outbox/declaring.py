"""Declares the tables of an outbox to a `MetaData` of SQLAlchemy. They equal those of `definitions` in `rows.py`."""

from typing import Any

lazy import sqlalchemy as sql

from calliope.errors import shortened

_keys: dict[str, dict[str, Any]] = {}
"""For the name of each declared table, what SQLite does not report about its key."""


def declare(table: str, metadata: Any) -> None:
    """Add both tables to a `MetaData`, unless it has them.

    Raises:
        TypeError: it is no `MetaData`.
    """
    if not any(each.__name__ == "MetaData" for each in type(metadata).__mro__):
        raise TypeError(f"metadata must be a MetaData of SQLAlchemy, such as Base.metadata, not {shortened(metadata)}")
    schema, _, name = table.rpartition(".")
    final = sql.schema.conv  # no naming convention of the application changes such a name
    # The statements of the outbox know no default of the `MetaData`.
    options: dict[str, Any] = {"schema": schema or sql.BLANK_SCHEMA}
    parked = sql.text("error IS NOT NULL")
    if table not in metadata.tables:
        sql.Table(
            name,
            metadata,
            sql.Column(
                "id",
                sql.BigInteger().with_variant(sql.Integer(), "sqlite"),
                sql.Identity(always=True),
                primary_key=True,
            ),
            sql.Column("stream_id", sql.Text, nullable=False),
            sql.Column("event_id", sql.Text, nullable=False),
            sql.Column("events", sql.LargeBinary, nullable=False),
            sql.Column("tried_after", sql.BigInteger),
            sql.Column("error", sql.Text),
            sql.Index(final(f"{name}_parked"), "stream_id", sqlite_where=parked, postgresql_where=parked),
            sqlite_autoincrement=True,
            **options,
        )
    if f"{table}_state" not in metadata.tables:
        sql.Table(
            f"{name}_state",
            metadata,
            sql.Column("id", sql.Integer, primary_key=True, autoincrement=False),
            sql.Column("format", sql.Integer, nullable=False),
            sql.Column("outbox_id", sql.Text, nullable=False),
            sql.Column("journal_id", sql.Text),
            sql.Column("restore", sql.Text, nullable=False),
            sql.Column("batches", sql.BigInteger, nullable=False),
            sql.Column("position", sql.BigInteger, nullable=False),
            sql.CheckConstraint("id = 1", name=final(f"{name}_state_id_check")),
            **options,
        )
    _keys[name] = {"nullable": False, "identity": {"always": True}}
    _keys[f"{name}_state"] = {"nullable": False}
    if not sql.event.contains(sql.Table, "column_reflect", _correct_key):
        sql.event.listen(sql.Table, "column_reflect", _correct_key)


def _correct_key(inspector: Any, table: Any, column: dict[str, Any]) -> None:
    """Complete what SQLite says about the key of a declared table, or Alembic would find differences.

    An INTEGER PRIMARY KEY is never NULL, also without NOT NULL. With AUTOINCREMENT, it is SQLite's form of an identity.
    """
    if inspector.dialect.name == "sqlite" and column["name"] == "id":
        column |= _keys.get(table.name, {})
