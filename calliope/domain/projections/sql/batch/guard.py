"""`BatchGuard`: notices that the transaction of a batch ends before its offset is saved.

A handler can commit or roll back. The batch then ends with its event, and is refused if earlier events were lost.

SQLite also rolls back by itself at some errors, which a handler may catch, and then goes on without the earlier
changes. So a batch in SQLite writes a random *mark* to the connection's temporary database. A commit keeps the mark,
and a rollback takes it back. On PostgreSQL, the lock of the projection's row shows that the transaction is still the
first one. A handler must end it through SQLAlchemy, which then sets the search path of a rebuild again.
"""

import logging
import re
from contextlib import suppress
from functools import lru_cache
from secrets import randbits
from typing import Any, Self

import anyio
from sqlalchemy import Boolean, Connection, bindparam, event, literal_column, select
from sqlalchemy.exc import InvalidRequestError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, entry_of

_BEGIN, _MARK = "BEGIN IMMEDIATE", "PRAGMA temp.user_version"
_IS_BEGIN = re.compile(r"\s*BEGIN\b", re.IGNORECASE).match
_IS_END = re.compile(r"\s*(?:COMMIT|END|ABORT|ROLLBACK)\b(?![^;]*\bTO\b)", re.IGNORECASE).match
_MAY_DEFINE = re.compile(r"^[ \t]*(?:CREATE|ALTER|DROP)\s", re.IGNORECASE | re.MULTILINE).search

# `xmax` has the lower 32 bits of the id of the transaction that has locked a row.
_HAS_LOCK = select(literal_column("xmax::text = (txid_current() & 4294967295)::text", Boolean)).where(
    OFFSETS.c.name == bindparam("name")
)

_COMMITTED = (
    "a handler of projection %r has committed the transaction of its batch. After an error or a kill, or with a second"
    " worker, events then count twice. Remove the commit, and rebuild the view"
)
_UNDONE = (
    "a handler of projection %r has called rollback(). That takes back all changes of its event, also those that a"
    " Session has committed. Use a savepoint, and rebuild the view if it lacks rows"
)
_ROLLED_BACK = (
    "a handler has rolled back the changes of earlier events in its batch. Use a savepoint: connection.begin_nested()"
)
_BY_SQLITE = (
    "SQLite has rolled back earlier changes of this batch, and the handler has caught the error and continued. The"
    " causes are a full disk, and ROLLBACK in a constraint or a trigger. Use ABORT in its place"
)
_BY_SQL = (
    "a handler must not end the transaction of its batch in SQL or through the driver, or reset the search path."
    " Use a savepoint: connection.begin_nested(). If it has committed, rebuild the view"
)

_logger = logging.getLogger(__name__)


class BatchGuard:
    """Watches the transaction of one batch during an `async with` block. `entry` is what the batch has read first.

    If it has begun SQLite's transaction itself, it commits that at the end, or rolls it back after an error or a
    cancellation.

    Attributes:
        has_earlier_events: whether a handler has returned since the transaction began.
    """

    def __init__(self, connection: AsyncConnection, name: str, entry: Entry) -> None:
        self._connection, self._name, self._entry = connection, name, entry
        self._is_sqlite = connection.dialect.name == "sqlite"
        self._is_postgres = connection.dialect.name == "postgresql"
        self._is_active, self.has_earlier_events = True, False
        self._is_watching = self._owns_transaction = self._has_ended = self._awaits_begin = self._had_rollback = False
        self._refusal = ""
        self._driver: Any = None
        self._mark = self._changes = 0
        self._has_changed_schema = self._is_own_rollback = False

    async def __aenter__(self) -> Self:
        self._driver = (await self._connection.get_raw_connection()).driver_connection
        return self

    async def __aexit__(self, error_class: object, *_: object) -> None:
        self._is_active = False
        if self._owns_transaction:  # then the engine may not end it
            with anyio.CancelScope(shield=True):
                try:
                    if error_class is None:
                        await self._connection.exec_driver_sql("COMMIT")
                finally:
                    if not self._connection.invalidated and self._driver.in_transaction:
                        await self._connection.exec_driver_sql("ROLLBACK")

    def has_ended(self) -> bool:
        """Return whether the transaction is known to have ended. Then the batch must take no further event."""
        return self._has_ended or (self._is_watching and not self._connection.invalidated and self._is_idle())

    async def begin(self) -> None:
        """Call this before the first write. A user's engine for SQLite may begin only at an `INSERT`, or never."""
        if self._is_sqlite and not self._is_watching and not self._owns_transaction and self._is_idle():
            self._owns_transaction = True
            await self._connection.exec_driver_sql(_BEGIN)

    async def watch(self) -> None:
        """Call this before a handler can reach the connection. Handlers that only queue writes need no watch."""
        await self.begin()
        if self._is_watching:
            return
        self._is_watching, connection = True, self._connection.sync_connection
        event.listen(connection, "commit", self._committed)
        event.listen(connection, "rollback", self._rolled_back)
        if self._is_sqlite:
            await self._connection.run_sync(self._write_mark)
            event.listen(connection, "before_cursor_execute", self._before_sqlite)
        elif self._is_postgres:
            event.listen(connection, "before_cursor_execute", self._before_postgres)

    async def finish(self) -> None:
        """Check that the offset may be saved. An error here blames no event: the projection tries smaller batches.

        Raises:
            InvalidRequestError: changes were rolled back, although their handler did not ask for that.
            OffsetMovedError: another worker has changed the view while this one had no lock.
        """
        self._is_active = False
        if self._is_watching and self._is_sqlite:
            await self._connection.run_sync(self._compare_mark)
        elif self._is_watching and self._is_postgres and not self._refusal:
            is_idle = self._is_idle() and not self._awaits_begin
            if is_idle or not (self._has_ended or await self._connection.run_sync(self._has_lock)):
                self._refusal = _BY_SQL
        if self._refusal:
            raise InvalidRequestError(self._refusal)
        if self._had_rollback:  # only now, because a handler that raises after its rollback loses nothing
            _warn(_UNDONE, self._name)
        if self._has_ended or self._owns_transaction:
            now, before = await entry_of(self._connection, self._name, locked=True), self._entry
            if (now.position, now.lineage) != (before.position, before.lineage):
                raise OffsetMovedError(self._name, before.position, now.position)

    def _is_idle(self) -> bool:
        if self._is_sqlite:
            return not self._driver.in_transaction
        if self._connection.dialect.driver == "asyncpg":
            return not self._driver.is_in_transaction()
        return getattr(getattr(self._driver, "info", None), "transaction_status", None) == 0

    def _has_lock(self, connection: Connection) -> bool:
        return bool(connection.scalar(_HAS_LOCK, {"name": self._name}))

    def _committed(self, connection: Connection) -> None:
        if not self._is_active:
            return
        if self._is_postgres and self.has_earlier_events and not self._has_ended:
            is_whole = False
            with suppress(SQLAlchemyError):  # after an error, PostgreSQL takes a commit for a rollback
                is_whole = self._has_lock(connection)
            self._refusal = self._refusal or ("" if is_whole else _ROLLED_BACK)
        self._has_ended = self._awaits_begin = True
        if self._refusal:  # the batch will be repeated, so nothing of it may stay
            connection.connection.rollback()
        else:
            self.has_earlier_events = False
            _warn(_COMMITTED, self._name)

    def _rolled_back(self, _: Connection) -> None:
        self._has_ended = self._awaits_begin = self._is_own_rollback = self._had_rollback = True
        if self.has_earlier_events:
            self._refusal = self._refusal or _ROLLED_BACK

    def _before_postgres(self, _: Connection, _cursor: object, statement: str, *_rest: object) -> None:
        if not self._is_active:
            return
        if self._is_idle() and not self._awaits_begin:
            self._refusal = _BY_SQL
        self._awaits_begin = False
        if self._refusal == _BY_SQL or _IS_END(statement):
            raise InvalidRequestError(_BY_SQL)

    def _before_sqlite(self, connection: Connection, _cursor: object, statement: str, *_: object) -> None:
        if not self._is_active or statement.startswith(_MARK):
            return
        self._awaits_begin |= self._is_idle()
        if self._awaits_begin and not _IS_BEGIN(statement):
            self._compare_mark(connection)
            self._write_mark(connection)
        self._has_changed_schema |= bool(_MAY_DEFINE(statement))  # SQLite counts only changes of rows

    def _write_mark(self, connection: Connection) -> None:
        self._mark, self._changes = 1 + randbits(30), self._driver.total_changes
        self._awaits_begin = self._has_changed_schema = self._is_own_rollback = False
        connection.exec_driver_sql(f"{_MARK} = {self._mark}")

    def _compare_mark(self, connection: Connection) -> None:
        """Find out whether and how the transaction has ended, and begin another one if needed."""
        has_ended = self._awaits_begin or self._is_idle()
        is_kept = connection.exec_driver_sql(_MARK).scalar() == self._mark
        self._has_ended |= has_ended or not is_kept
        if has_ended and is_kept:
            self.has_earlier_events = False
            _warn(_COMMITTED, self._name)
        has_changes = self._has_changed_schema or self._driver.total_changes != self._changes
        if not is_kept and has_changes and not self._is_own_rollback:
            self._refusal = self._refusal or _BY_SQLITE
        if self._is_idle():
            self._owns_transaction = True
            connection.exec_driver_sql(_BEGIN)


@lru_cache(1_024)
def _warn(message: str, name: str) -> None:
    _logger.warning(message, name)
