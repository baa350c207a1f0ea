"""`SqliteGuard`: gives the writes of a batch in SQLite one transaction, and notices how it ends.

A user's engine may begin a transaction only at an `INSERT`, or never. So the guard begins it. Statements that only read
or set a `PRAGMA` stay outside it until the first write, as they would with the engine alone. The guard sees no use of
the driver. If that would begin no transaction, the guard begins one before a handler gets the connection.

SQLite rolls back by itself at some errors, which a handler may catch, and then goes on without the earlier changes. So
the guard writes a random *mark* to a database in the connection's memory. A commit keeps the mark, and a rollback takes
it back.
"""

import re
from contextlib import suppress
from functools import partial
from secrets import randbits

import anyio
from sqlalchemy import Connection, false, update
from sqlalchemy.exc import DatabaseError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.guard import COMMENTS, BatchGuard
from calliope.domain.projections.sql.offsets import OFFSETS, Entry

_MARKS = "calliope_marks"

_DEFINES = re.compile(COMMENTS + r"(?:CREATE|ALTER|DROP)\b", re.IGNORECASE | re.DOTALL).match
_NEEDS_NO_TRANSACTION = re.compile(
    COMMENTS
    + r"(?:(?:SELECT|VALUES|EXPLAIN|PRAGMA|ATTACH|DETACH|ANALYZE|VACUUM|BEGIN|COMMIT|END|ROLLBACK)\b"
    + r"|WITH\b(?!.*\b(?:INSERT|UPDATE|DELETE|REPLACE(?!\s*\())\b))",
    re.IGNORECASE | re.DOTALL,
).match

# BEGIN IMMEDIATE would also lock the files that an engine attaches.
_LOCK = update(OFFSETS).where(false()).values(position=0)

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
                    if self._has_driver() and self._driver.in_transaction:
                        await self._connection.exec_driver_sql("ROLLBACK")

    async def lock(self) -> None:
        """Lock the file, in a transaction that begins now if necessary."""
        await self._connection.run_sync(self._lock)

    async def begin(self, sql: str) -> None:
        """Begin the transaction, unless that is left to the first write."""
        if not self._is_watching and not self._driver.in_transaction:
            await (self.watch() if _NEEDS_NO_TRANSACTION(sql) else self.lock())

    async def lend(self) -> None:
        """Begin the transaction if the driver would commit each write."""
        if not self._driver.in_transaction and self._driver.isolation_level is None:
            await self._connection.run_sync(self._before, partial(self._prepare, writes=True))

    async def watch(self) -> None:
        """Also mark a transaction that the engine or the driver has begun."""
        if not self._is_watching:
            self._changes, self._began_late = self._driver.total_changes, not self._driver.in_transaction
        await super().watch()
        if not self._has_driver() or (not self._mark and self._driver.in_transaction):
            await self._connection.run_sync(self._before, self._prepare)

    def _has_just_ended(self) -> bool:
        has_begun = bool(self._mark) or self._driver.total_changes != self._changes
        return has_begun and not self._driver.in_transaction

    def _was_always_locked(self) -> bool:
        return not (self._has_ended or self._began_late)

    def _check(self, connection: Connection) -> None:
        self._settle(connection)

    def _before_statement(self, connection: Connection, statement: str) -> None:
        self._prepare(connection, writes=not _NEEDS_NO_TRANSACTION(statement))
        if self._mark and _DEFINES(statement):
            self._has_changed_schema = True

    def _prepare(self, connection: Connection, *, writes: bool = False) -> None:
        """Begin a transaction if a write follows, and mark any that is open."""
        self._follow(connection)
        if self._has_just_ended():
            self._settle(connection)
        if writes and not self._driver.in_transaction:
            self._lock(connection)
        if not self._mark and self._driver.in_transaction:
            self._write_mark(connection)

    def _committing(self, connection: Connection) -> None:
        self._settle(connection)
        super()._committing(connection)

    def _before_rollback(self, connection: Connection) -> None:
        if self._has_driver():
            self._forget_mark()
        super()._before_rollback(connection)

    def _lock(self, connection: Connection) -> None:
        if not connection.in_transaction():  # the engine may then begin one in SQLite too
            connection.begin()
        if not self._driver.in_transaction:
            self._owns_transaction = self._began_late = True
            connection.exec_driver_sql("BEGIN")
        connection.execute(_LOCK)

    def _write_mark(self, connection: Connection) -> None:
        """Prefer an attached database: while the temporary one is in use, SQLite refuses `PRAGMA temp_store`."""
        mark = 1 + randbits(30)
        if _MARKS not in connection.info:
            connection.info[_MARKS] = _MARKS
            with suppress(DatabaseError):
                connection.exec_driver_sql(f"ATTACH ':memory:' AS {_MARKS}")
        try:
            connection.exec_driver_sql(f"PRAGMA {connection.info[_MARKS]}.user_version = {mark}")
        except DatabaseError:  # the engine forbids attached databases, or detaches them
            connection.info[_MARKS] = "temp"
            connection.exec_driver_sql(f"PRAGMA temp.user_version = {mark}")
        self._mark = mark

    def _settle(self, connection: Connection) -> None:
        """Find out whether and how the transaction has ended."""
        self._follow(connection)
        has_ended, mark = self._has_just_ended(), self._mark
        if mark and connection.exec_driver_sql(f"PRAGMA {connection.info[_MARKS]}.user_version").scalar() != mark:
            self._has_ended = True
            if self._has_changed_schema or self._driver.total_changes != self._changes:
                self._refusal = self._refusal or _BY_SQLITE
        elif has_ended:
            self._note_commit()
        self._forget_mark()

    def _follow(self, connection: Connection) -> None:
        """Turn to the new connection that a handler gets if it rolls back after a cancelled statement."""
        if not self._has_driver():
            self._driver = connection.connection.driver_connection
            self._forget_mark()

    def _forget_mark(self) -> None:
        self._mark, self._changes, self._has_changed_schema = 0, self._driver.total_changes, False
