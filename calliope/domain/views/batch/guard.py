"""`BatchGuard`: gives the writes of a batch one transaction, and notices that a handler ends it.

After a commit or a rollback, the batch ends with that event. If earlier events were rolled back, the batch is refused,
and the projection tries smaller ones.

A user's engine for SQLite may begin a transaction only at an `INSERT`, or never. So the guard begins it at the first
statement that may write.
"""

import asyncio
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Self

import anyio
from sqlalchemy import Connection, Integer, event, false, literal_column, select, update
from sqlalchemy.exc import DBAPIError, InvalidRequestError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection
from sqlalchemy.util import await_only

from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.views.batch.task_lock import TaskLock
from calliope.domain.views.engines.together import COMMENTS
from calliope.domain.views.tables.offsets import OFFSETS, Entry, entry_of

_ROLLS_BACK = re.compile(COMMENTS + r"(?:ROLLBACK|ABORT)\b").match
_ONLY_READS = re.compile(
    COMMENTS
    + r"(?:(?:SELECT|VALUES|EXPLAIN|PRAGMA|ATTACH|DETACH|ANALYZE|VACUUM|BEGIN|COMMIT|END|ROLLBACK)\b"
    + r"|WITH\b(?!.*\b(?:INSERT|UPDATE|DELETE|REPLACE(?!\s*\())\b))"
).match
_LOCK = update(OFFSETS).where(false()).values(position=0)  # BEGIN IMMEDIATE would also lock attached files
_PING = select(literal_column("1", Integer))
_ROLLED_BACK = "a handler has rolled back earlier events of its batch. Use a savepoint: connection.begin_nested()"
_IN_REBUILD = (
    "a handler must not end the transaction of a rebuild in SQL or through the driver: its search path ends too"
)
_TOO_LATE = "the batch has ended, so this task cannot use it. A handler must wait for all its tasks"
_COMMITTED = (
    "a handler of projection %r has committed the transaction of its batch. After an error or a kill, or with a second"
    " worker, events can then count twice or get lost. Remove the commit, and call verify() or rebuild()"
)
_UNDONE = (
    "a handler of projection %r has called rollback(), or has caught an error that rolls back. That takes back all"
    " changes of its event. Use a savepoint, and rebuild the view if it lacks rows"
)

_logger = logging.getLogger(__name__)


class BatchGuard:
    """Watches the transaction of one batch during an `async with` block.

    Args:
        connection: the connection of the batch.
        name: the projection.
        warned: the warnings that its view has logged.
        fence: in a rebuild on PostgreSQL, returns why the transaction must not be committed, or an empty text.

    Attributes:
        sent: the statements so far.
    """

    def __init__(
        self, connection: AsyncConnection, name: str, warned: set[str], fence: Callable[[Connection], str] | None = None
    ) -> None:
        self._connection, self._name, self._warned, self._fence = connection, name, warned, fence
        self._is_sqlite = connection.dialect.name == "sqlite"
        self._turn, self._owner = TaskLock(), asyncio.current_task()
        self._is_active = True
        self._is_open = self._was_locked = self._owns_transaction = self._has_ended = self._had_rollback = False
        self._has_other_tasks = self._has_earlier_events = False
        self._last: str | None = ""  # None: the last statement has failed
        self._refusal, self.sent = "", set[str]()

    async def __aenter__(self) -> Self:
        connection = self._connection.sync_connection
        self._is_open = self._was_locked = self._in_transaction()
        event.listen(connection, "before_cursor_execute", self._before_cursor)
        event.listen(connection, "after_cursor_execute", self._after_cursor)
        event.listen(connection, "commit", lambda own: self._in_turn(self._before_commit, own))
        event.listen(connection, "rollback", lambda _: self._note_end(is_commit=False))
        return self

    async def __aexit__(self, error_class: object, *_: object) -> None:
        self._is_active = False
        with anyio.CancelScope(shield=True):
            if error_class is not None and self._has_other_tasks:
                with suppress(SQLAlchemyError):
                    async with self._turn:  # the rollback must not overtake a statement of another task
                        await self._connection.execute(_PING)
            if error_class is not None and self._has_ended_unseen() and self._was_commit():
                self._warn(_COMMITTED)
            if self._owns_transaction:  # then the engine may not end it
                try:
                    if error_class is None:
                        await self._connection.exec_driver_sql("COMMIT")
                finally:
                    if self._in_transaction():
                        await self._connection.exec_driver_sql("ROLLBACK")

    def is_sending(self) -> bool:
        """Return whether the guard is sending a statement of its own in this task."""
        return self._turn.is_held_here()

    def has_ended(self) -> bool:
        """Return whether the transaction has ended. Then the batch must take no further event."""
        return self._has_ended or (bool(self.sent) and self._has_ended_unseen())

    def note_handled(self) -> None:
        """Note that a handler has returned. An end that it has caused concerns only its own event."""
        self._has_earlier_events = self._has_earlier_events or not self._has_ended_unseen()

    async def lock(self) -> None:
        """Keep other writers out, if reading an entry with a lock does not do that."""
        if self._is_sqlite:
            async with self._turn:
                await self._connection.run_sync(self._lock)

    async def lend(self) -> None:
        """Begin the transaction before a handler gets the connection, if SQLite's driver would commit each write."""
        if self._is_sqlite and not (self._is_open or self._connection.invalidated):
            driver: Any = (await self._connection.get_raw_connection()).driver_connection
            if driver.isolation_level is None:
                await self._connection.run_sync(partial(self._in_turn, self._lock))

    async def finish(self, before: Entry) -> None:
        """Check that the offset may be saved, given the entry that the batch has read first.

        Raises:
            InvalidRequestError: the batch must not be committed. That blames no event.
            OffsetMovedError: another worker has changed the view while this one had no lock.
        """
        self._is_active = False
        await self._connection.run_sync(self._check)
        if self._refusal:
            raise InvalidRequestError(self._refusal)
        if self._had_rollback:  # only now, because a handler that raises after its rollback loses nothing
            self._warn(_UNDONE)
        if self._has_ended or not self._was_locked:
            await self.lock()
            now = await entry_of(self._connection, self._name, locked=True)
            if (now.position, now.lineage) != (before.position, before.lineage):
                raise OffsetMovedError(self._name, before.position, now.position)

    def _before_cursor(self, connection: Connection, _cursor: object, sql: str, *_: object) -> None:
        if self.is_sending():
            return
        is_other_task = asyncio.current_task() is not self._owner
        self._has_other_tasks |= is_other_task
        self._in_turn(partial(self._before_statement, sql), connection)
        if is_other_task and not self._is_active:  # as after an error in `gather`
            raise InvalidRequestError(_TOO_LATE)

    def _after_cursor(self, _connection: object, _cursor: object, sql: str, *_: object) -> None:
        self._last, self._is_open = sql, self._is_open or self._in_transaction()

    def _in_turn(self, step: Callable[[Connection], None], connection: Connection) -> None:
        """Run a step that may send statements. A handler may use the connection in several tasks."""
        if not self._is_active:
            return
        await_only(self._turn.acquire())
        try:
            if self._is_active:
                step(connection)
        finally:
            self._turn.release()

    def _before_statement(self, sql: str, connection: Connection) -> None:
        self._notice_end(connection)
        if self._refusal == _IN_REBUILD:
            raise InvalidRequestError(_IN_REBUILD)
        if self._is_sqlite and not self._in_transaction() and not _ONLY_READS(sql):
            self._lock(connection)
        self._last = None
        self.sent.add(sql)

    def _before_commit(self, connection: Connection) -> None:
        try:
            self._check(connection)
            connection.execute(_PING)
        except DBAPIError:  # after an error, PostgreSQL takes a commit for a rollback
            self._note_end(is_commit=False)
            return
        if self._refusal:  # the batch will be repeated, so nothing of it may stay
            connection.connection.rollback()
        self._note_end(is_commit=not self._refusal)

    def _check(self, connection: Connection) -> None:
        self._notice_end(connection)
        if self._fence is not None and not self._refusal:
            self._refusal = self._fence(connection)

    def _notice_end(self, connection: Connection) -> None:
        if self._has_ended_unseen():
            self._note_end(is_commit=self._was_commit())
            connection.connection.rollback()  # a driver that has not noticed it would begin no other transaction
            if self._fence is not None:
                self._refusal = _IN_REBUILD

    def _note_end(self, *, is_commit: bool) -> None:
        if is_commit:
            self._warn(_COMMITTED)
        elif self._has_earlier_events:
            self._refusal = self._refusal or _ROLLED_BACK
        self._has_ended, self._is_open, self._has_earlier_events = True, False, False
        self._had_rollback |= not is_commit

    def _has_ended_unseen(self) -> bool:
        return self._is_open and not self._connection.invalidated and not self._in_transaction()

    def _was_commit(self) -> bool:
        return self._last is not None and not _ROLLS_BACK(self._last)

    def _in_transaction(self) -> bool:
        """Ask the driver, without a statement. One that cannot tell is trusted."""
        connection: Any = self._connection.sync_connection
        if connection.invalidated:
            return False
        driver = connection.connection.driver_connection
        if self._is_sqlite:
            return bool(driver.in_transaction)
        if connection.dialect.driver == "asyncpg":
            return bool(driver.is_in_transaction())
        return getattr(getattr(driver, "info", None), "transaction_status", None) != 0

    def _lock(self, connection: Connection) -> None:
        if not connection.in_transaction():  # the engine may then begin one in SQLite too
            connection.begin()
        if not self._in_transaction():
            self._owns_transaction = True
            connection.exec_driver_sql("BEGIN")
        connection.execute(_LOCK)

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            _logger.warning(message, self._name)
