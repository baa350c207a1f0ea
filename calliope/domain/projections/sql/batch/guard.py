"""`BatchGuard`: notices that the transaction of a batch ends before its offset is saved.

A handler can commit or roll back. SQLite also rolls back by itself at some errors, which a handler may catch, and then
goes on without the earlier changes. So a batch in SQLite writes a random *mark* to the connection's temporary database.
A commit keeps the mark, and a rollback takes it back.
"""

import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import lru_cache
from secrets import randbits
from typing import Any

import anyio
from sqlalchemy import Connection, event
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.projections.sql.offsets import entry_of

_BEGIN, _MARK = "BEGIN IMMEDIATE", "PRAGMA temp.user_version"
_IS_BEGIN = re.compile(r"\s*BEGIN\b", re.IGNORECASE).match
_MAY_DEFINE = re.compile(r"^\W*(?:CREATE|ALTER|DROP)\s", re.IGNORECASE | re.MULTILINE).search

_COMMITTED = (
    "a handler of projection %r has committed the transaction of its batch. After an error or a kill, or with a second"
    " worker, events then count twice. Remove the commit, and rebuild the view"
)
_ROLLED_BACK = (
    "a handler has rolled back the changes of earlier events in its batch. Use a savepoint: connection.begin_nested()"
)
_BY_SQLITE = (
    "SQLite has rolled back earlier changes of this batch, and the handler has caught the error and continued. The"
    " causes are a full disk, and ROLLBACK in a constraint or a trigger. Use ABORT in its place"
)

_logger = logging.getLogger(__name__)


@asynccontextmanager
async def begun(connection: AsyncConnection) -> AsyncIterator[None]:
    """Run a block in a transaction of SQLite too. A user's engine may begin one only at the first write, or never."""
    if connection.dialect.name != "sqlite" or (driver := await _driver_of(connection)).in_transaction:
        yield
        return
    await connection.exec_driver_sql(_BEGIN)
    end = "ROLLBACK"
    try:
        yield
        end = "COMMIT"
    finally:
        if not connection.invalidated and driver.in_transaction:
            with anyio.CancelScope(shield=True):
                await connection.exec_driver_sql(end)


class BatchGuard:
    """Watches the transaction of one batch, from the moment at which a handler can reach its connection.

    Attributes:
        is_active: whether the handlers are still at work.
        has_earlier_events: whether a handler has returned.
    """

    def __init__(self, connection: AsyncConnection, name: str, offset: int) -> None:
        self._connection, self._name, self._offset = connection, name, offset
        self.is_active, self.has_earlier_events = True, False
        self._is_watching = self._has_ended = False
        self._refusal = ""
        self._sqlite: Any = None
        self._mark = self._changes = 0
        self._needs_mark = self._has_defined = self._is_wanted = False

    async def watch(self) -> None:
        """Begin to watch. Handlers that only queue their writes need no guard."""
        if self._is_watching:
            return
        self._is_watching, connection = True, self._connection
        event.listen(connection.sync_connection, "commit", self._committed)
        event.listen(connection.sync_connection, "rollback", self._rolled_back)
        if connection.dialect.name == "sqlite":
            self._sqlite = await _driver_of(connection)
            await connection.run_sync(self._write_mark)
            event.listen(connection.sync_connection, "before_cursor_execute", self._before_statement)

    async def finish(self) -> None:
        """Check that the offset may be saved. An error here blames no event: the projection tries smaller batches.

        Raises:
            InvalidRequestError: changes were rolled back, although their handler did not ask for that.
            OffsetMovedError: the transaction has ended, and another worker has used that moment.
        """
        self.is_active = False
        if self._sqlite is not None:
            await self._connection.run_sync(self._compare_mark)
        if self._refusal:
            raise InvalidRequestError(self._refusal)
        if self._has_ended:
            position = (await entry_of(self._connection, self._name, locked=True)).position
            if position != self._offset:
                raise OffsetMovedError(self._name, self._offset, position)

    def _committed(self, _: Connection) -> None:
        if self.is_active:
            self._has_ended = self._needs_mark = True
            _warn_of_commit(self._name)

    def _rolled_back(self, _: Connection) -> None:
        self._has_ended = self._needs_mark = self._is_wanted = True
        if self.has_earlier_events:
            self._refusal = self._refusal or _ROLLED_BACK

    def _before_statement(self, connection: Connection, _cursor: object, statement: str, *_: object) -> None:
        if not self.is_active or statement.startswith(_MARK):
            return
        self._needs_mark |= not self._sqlite.in_transaction
        if self._needs_mark and not _IS_BEGIN(statement):
            self._compare_mark(connection)
            self._write_mark(connection)
        self._has_defined |= bool(_MAY_DEFINE(statement))  # SQLite counts only changes of rows

    def _write_mark(self, connection: Connection) -> None:
        self._mark, self._changes = 1 + randbits(30), self._sqlite.total_changes
        self._needs_mark = self._has_defined = self._is_wanted = False
        connection.exec_driver_sql(f"{_MARK} = {self._mark}")

    def _compare_mark(self, connection: Connection) -> None:
        """Find out whether and how the transaction has ended, and begin another one if needed."""
        has_ended = self._needs_mark or not self._sqlite.in_transaction
        is_kept = connection.exec_driver_sql(_MARK).scalar() == self._mark
        self._has_ended |= has_ended or not is_kept
        if has_ended and is_kept:
            _warn_of_commit(self._name)
        has_changes = self._has_defined or self._sqlite.total_changes != self._changes
        if not is_kept and has_changes and not self._is_wanted:
            self._refusal = self._refusal or _BY_SQLITE
        if not self._sqlite.in_transaction:
            connection.exec_driver_sql(_BEGIN)


async def _driver_of(connection: AsyncConnection) -> Any:
    return (await connection.get_raw_connection()).driver_connection


@lru_cache(1_024)
def _warn_of_commit(name: str) -> None:
    _logger.warning(_COMMITTED, name)
