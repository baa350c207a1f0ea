"""Fetches rows, and inserts many rows with one statement that gets an array for each column."""

from collections.abc import Mapping, Sequence
from typing import Any

from calliope.stores.postgres.client.settings import ConfiguredConnection

Connection = ConfiguredConnection


def insert_statement(table: str, *types: str, given: str = "") -> bytes:
    """Return the statement that inserts rows into a table.

    Args:
        table: the table, optionally with column names.
        types: the types of the columns.
        given: a table with at most one row. If it is empty, nothing is inserted.
    """
    places = ", ".join(f"%b::{each}[]" for each in types)
    return f"INSERT INTO {table} SELECT new.* FROM {f'{given}, ' if given else ''}unnest({places}) AS new".encode()


def inserted(connection: Connection, statement: bytes, rows: Sequence[tuple[object, ...]]) -> None:
    """Insert rows, if there are any."""
    if rows:
        connection.execute(statement, tuple(map(list, zip(*rows, strict=True))))


def fetched(
    connection: Connection, statement: str, asked: Mapping[str, object], *, prepare: bool | None = None
) -> Sequence[tuple[Any, ...]]:
    """Return all rows of a statement with named parameters."""
    with connection.cursor(binary=True) as cursor:
        return cursor.execute(statement.encode(), asked, prepare=prepare).fetchall()


def fetched_value(connection: Connection, statement: str) -> Any:
    """Return the first value of the first row of a statement without parameters."""
    return fetched(connection, statement, {})[0][0]
