"""Runs a statement on the application's own connection: of sqlite3, psycopg, SQLAlchemy or Django.

Connections are recognised by the names of their classes, so none of these libraries is imported.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.lost_files import check_in_place, check_pooled_in_place
from calliope.domain.outbox.rows import Dialect
from calliope.domain.sqlite_files import is_journal_or_keys

_KINDS = {
    ("sqlite3", "Connection"): "sqlite3",
    ("psycopg", "Connection"): "psycopg",
    ("psycopg", "AsyncConnection"): "async psycopg",
    ("sqlalchemy", "Connection"): "sqlalchemy",
    ("sqlalchemy", "Session"): "session",
    ("sqlalchemy", "scoped_session"): "scoped",
    ("sqlalchemy", "AsyncConnection"): "async sqlalchemy",
    ("sqlalchemy", "AsyncSession"): "async sqlalchemy",
    ("sqlalchemy", "async_scoped_session"): "async scoped",
    ("django", "BaseDatabaseWrapper"): "django",
    ("django", "ConnectionProxy"): "django",
}

_PLACEHOLDERS = {"qmark": "?", "format": "%s", "pyformat": "%s", "numeric_dollar": "${}"}


class Statements(NamedTuple):
    """What to run on a connection.

    Attributes:
        texts: returns the SQL for a dialect, with `?` for each value.
        values: the values of each statement.
        adds_to: the table that gets a row. A connection that would commit it at once, or to a lost file, is refused.
        checks_file: whether a connection to the file of a journal or of keys is refused.
    """

    texts: Callable[[Dialect], Sequence[str]]
    values: tuple[object, ...] = ()
    adds_to: str = ""
    checks_file: bool = False

    def prepared(self, dialect: str, paramstyle: str, *, commits_at_once: bool) -> list[str]:
        """Return the SQL for a driver.

        Raises:
            OutboxError: the database is not supported, or there is no transaction.
        """
        if self.adds_to and commits_at_once:
            raise OutboxError(
                "the connection is in autocommit mode and has no transaction, so no rollback could take the event"
                " back; nothing was added. Begin a transaction, in Django with `transaction.atomic()`"
            )
        placeholders = [_PLACEHOLDERS[paramstyle].format(number + 1) for number in range(len(self.values))]
        return [text.replace("?", "{}").format(*placeholders) for text in self.texts(checked_dialect(dialect))]


def checked_dialect(name: str) -> Dialect:
    """Return the name of a kind of database if it can have an outbox.

    Raises:
        OutboxError: it cannot.
    """
    if name not in ("sqlite", "postgresql"):
        raise OutboxError(f"an outbox needs SQLite or PostgreSQL, not {name}")
    return "sqlite" if name == "sqlite" else "postgresql"


def check_file(path: Path) -> None:
    """Check that a SQLite file can have an outbox.

    Raises:
        OutboxError: it cannot.
    """
    if is_journal_or_keys(path):
        raise OutboxError(
            f"{path} is a journal or a store of keys, which the application's connections would damage; nothing was"
            " written. Give the application's database a file of its own"
        )


def kind_of(connection: object) -> str | None:
    """Return which library a connection belongs to, or None."""
    names = [(each.__module__.partition(".")[0], each.__name__) for each in type(connection).__mro__]
    return next((_KINDS[name] for name in names if name in _KINDS), None)


def check_connection(connection: object, method: str, *, is_async: bool) -> None:
    """Check that a method can use a connection.

    Raises:
        TypeError: it cannot.
    """
    kind, given = kind_of(connection), f"{type(connection).__module__}.{type(connection).__qualname__}"
    if kind is None:
        raise TypeError(
            f"connection must be a connection of sqlite3, psycopg, SQLAlchemy or Django, or a session of SQLAlchemy,"
            f" not a {given}"
        )
    if kind.startswith("async") != is_async:
        call = f"outbox.{method}(…)" if is_async else f"await outbox.{method}_async(…)"
        raise TypeError(f"a {given} is {'synchronous' if is_async else 'asynchronous'}: use `{call}`")


def run(connection: Any, statements: Statements) -> None:
    """Run statements on a synchronous connection, and do not commit."""
    match kind_of(connection):
        case "scoped":
            run(connection(), statements)
        case "session":
            if connection.autoflush:  # as before a query: the session's changes take their row locks first
                connection.flush()
            run(connection.connection(), statements)
        case "sqlalchemy":
            if not connection.in_transaction():  # as the first statement would; a listener may send BEGIN
                connection.begin()
            dialect, at_once = connection.dialect, _commits_at_once(connection.connection.driver_connection)
            if dialect.driver == "asyncpg":  # its connections have no such setting, but SQLAlchemy's adapter has
                at_once = connection.connection.dbapi_connection.autocommit
            _check_files(statements, dialect.name, connection.exec_driver_sql)
            texts = statements.prepared(dialect.name, dialect.paramstyle, commits_at_once=at_once)
            check_pooled_in_place(connection, statements.adds_to)
            for text in texts:
                connection.exec_driver_sql(text, statements.values)
        case "django":
            at_once = connection.get_autocommit() and not connection.in_atomic_block
            with connection.cursor() as cursor:
                _check_files(statements, connection.vendor, cursor.execute)
                texts = statements.prepared(connection.vendor, "format", commits_at_once=at_once)
                check_in_place(connection.connection, statements.adds_to, cursor.execute)
                for text in texts:
                    cursor.execute(text, statements.values)
        case kind:
            driver = ("sqlite", "qmark") if kind == "sqlite3" else ("postgresql", "format")
            _check_files(statements, driver[0], connection.execute)
            texts = statements.prepared(*driver, commits_at_once=_commits_at_once(connection))
            check_in_place(connection, statements.adds_to, connection.execute)
            for text in texts:
                connection.execute(text, statements.values)


async def run_async(connection: Any, statements: Statements) -> None:
    """Run statements on an asynchronous connection, and do not commit."""
    match kind_of(connection):
        case "async scoped":
            await run_async(connection(), statements)
        case "async sqlalchemy":
            await connection.run_sync(run, statements)
        case _:
            for text in statements.prepared("postgresql", "format", commits_at_once=_commits_at_once(connection)):
                await connection.execute(text, statements.values)


def _check_files(statements: Statements, dialect: str, execute: Callable[[str], Any]) -> None:
    if statements.checks_file and dialect == "sqlite":
        for row in execute("PRAGMA database_list").fetchall():
            file = row["file"] if isinstance(row, Mapping) else row[2]  # the application chooses the form of rows
            if file:
                check_file(Path(os.fsdecode(file)))


def _commits_at_once(driver: Any) -> bool:
    """Return whether a driver's connection would commit the next INSERT by itself."""
    autocommit = getattr(driver, "autocommit", None)
    if hasattr(driver, "in_transaction"):  # SQLite; since Python 3.12 `autocommit` can replace `isolation_level`
        return not driver.in_transaction and (autocommit is True or driver.isolation_level is None)
    return autocommit is True and hasattr(driver, "info") and driver.info.transaction_status == 0
