"""`SqliteGuard`: gives the writes of a batch in SQLite one transaction, and notices how it ends.

A user's engine may begin a transaction only at an `INSERT`, or never. So the guard begins it, but only before the first
write: until then, a handler can set a `PRAGMA` or write on a second connection.

SQLite rolls back by itself at some errors, which a handler may catch, and then goes on without the earlier changes. So
the guard writes a random *mark* to a database in the connection's memory. A commit keeps the mark, and a rollback takes
it back.
"""

import re
from secrets import randbits

import anyio
from sqlalchemy import Connection
from sqlalchemy.exc import DatabaseError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.guard import BatchGuard
from calliope.domain.projections.sql.offsets import Entry

_MARKS = "calliope_marks"

_COMMENTS = r"(?:\s|--[^\n]*|/\*.*?\*/)*+"
_DEFINES = re.compile(_COMMENTS + r"(?:CREATE|ALTER|DROP)\b", re.IGNORECASE | re.DOTALL).match
_NEEDS_NO_TRANSACTION = re.compile(
    _COMMENTS
    + r"(?:(?:SELECT|VALUES|EXPLAIN|PRAGMA|ATTACH|DETACH|ANALYZE|VACUUM|BEGIN|COMMIT|END|ROLLBACK)\b"
    + r"|WITH\b(?!.*\b(?:INSERT|UPDATE|DELETE|REPLACE(?!\s*\())\b)"
    + r"|CREATE\s+(?:TEMP|(?:\w+\s+){1,2}IF\s+NOT\s))",
    re.IGNORECASE | re.DOTALL,
).match

_BY_SQLITE = (
    "SQLite has rolled back earlier changes of this batch, and the handler has caught the error and continued. The"
    " causes are a full disk, and ROLLBACK in a constraint or a trigger. Use ABORT in its place"
)


class SqliteGuard(BatchGuard):
    """If it has begun the transaction itself, it commits that at the end, or rolls it back after any error."""

    def __init__(self, connection: AsyncConnection, name: str, entry: Entry) -> None:
        super().__init__(connection, name, entry)
        self._owns_transaction = self._began_late = False
        self._mark = 0  # of the open transaction; 0 if it has none
        self._changes = 0  # how many rows the connection had changed before this transaction
        self._has_changed_schema = False  # SQLite counts only changes of rows

    async def __aexit__(self, error_class: object, *_: object) -> None:
        await super().__aexit__(error_class)
        if self._owns_transaction:  # then the engine may not end it
            with anyio.CancelScope(shield=True):
                try:
                    if error_class is None:
                        await self._connection.exec_driver_sql("COMMIT")
                finally:
                    if not self._connection.invalidated and self._driver.in_transaction:
                        await self._connection.exec_driver_sql("ROLLBACK")

    async def begin(self) -> None:
        """Begin the transaction, unless that is left to the first write."""
        if not self._is_watching and not self._driver.in_transaction:
            await self._connection.run_sync(self._begin)

    async def watch(self) -> None:
        """Also mark a transaction that the engine or the driver has begun."""
        if not self._is_watching:
            self._changes, self._began_late = self._driver.total_changes, not self._driver.in_transaction
        await super().watch()
        if not self._mark and self._driver.in_transaction:
            await self._connection.run_sync(lambda connection: self._unwatched(self._write_mark, connection))

    def _has_just_ended(self) -> bool:
        has_begun = bool(self._mark) or self._driver.total_changes != self._changes
        return has_begun and not self._driver.in_transaction

    def _was_always_locked(self) -> bool:
        return not (self._has_ended or self._began_late)

    def _check(self, connection: Connection) -> None:
        self._settle(connection)
        if not connection.in_transaction():
            connection.begin()
        if not self._driver.in_transaction:
            self._begin(connection)

    def _before_statement(self, connection: Connection, statement: str) -> None:
        if self._has_just_ended():
            self._settle(connection)
        if not self._driver.in_transaction and not _NEEDS_NO_TRANSACTION(statement):
            self._begin(connection)
        if not self._mark and self._driver.in_transaction:
            self._write_mark(connection)
        if self._mark and _DEFINES(statement):
            self._has_changed_schema = True

    def _committing(self, connection: Connection) -> None:
        self._settle(connection)
        super()._committing(connection)

    def _before_rollback(self, connection: Connection) -> None:
        if not connection.invalidated:
            self._forget_mark()
        super()._before_rollback(connection)

    def _begin(self, connection: Connection) -> None:
        self._owns_transaction = self._began_late = True
        connection.exec_driver_sql("BEGIN IMMEDIATE")

    def _write_mark(self, connection: Connection) -> None:
        mark = 1 + randbits(30)
        connection.exec_driver_sql(f"PRAGMA {_schema_of_marks(connection)}.user_version = {mark}")
        self._mark = mark

    def _settle(self, connection: Connection) -> None:
        """Find out whether and how the transaction has ended."""
        has_ended, mark = self._has_just_ended(), self._mark
        if mark and connection.exec_driver_sql(f"PRAGMA {_schema_of_marks(connection)}.user_version").scalar() != mark:
            self._has_ended = True
            if self._has_changed_schema or self._driver.total_changes != self._changes:
                self._refusal = self._refusal or _BY_SQLITE
        elif has_ended:
            self._note_commit()
        self._forget_mark()

    def _forget_mark(self) -> None:
        self._mark, self._changes, self._has_changed_schema = 0, self._driver.total_changes, False


def _schema_of_marks(connection: Connection) -> str:
    """Attach a database once. While the temporary one is in use, SQLite refuses `PRAGMA temp_store`."""
    if _MARKS not in connection.info:
        try:
            connection.exec_driver_sql(f"ATTACH ':memory:' AS {_MARKS}")
        except DatabaseError:  # the engine forbids it, or has used up its limit
            connection.info[_MARKS] = "temp"
        else:
            connection.info[_MARKS] = _MARKS
    return str(connection.info[_MARKS])
