"""`BatchGuard`: notices that the transaction of a batch ends before its offset is saved.

A handler can commit or roll back. The batch then ends with its event, and is refused if earlier events were lost.
This class sees what a handler does through SQLAlchemy. Those for SQLite and PostgreSQL also see SQL and the driver.
"""

import asyncio
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Self

import anyio
from sqlalchemy import Connection, event, literal_column, select
from sqlalchemy.exc import InvalidRequestError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection
from sqlalchemy.util import await_only

from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.projections.sql.batch.task_lock import TaskLock
from calliope.domain.projections.sql.offsets import Entry, entry_of

COMMENTS = r"(?:\s|--[^\n]*|/\*.*?\*/)*+"
"""A pattern for what can stand before a statement."""

_ENDS = re.compile(rf"(?:^|;){COMMENTS}(?:COMMIT|END|ABORT|ROLLBACK)\b", re.IGNORECASE | re.DOTALL).search

ROLLED_BACK = (
    "a handler has rolled back the changes of earlier events in its batch. Use a savepoint: connection.begin_nested()"
)
_TOO_LATE = "the batch has ended, so this task cannot use it. A handler must wait for all its tasks"
_COMMITTED = (
    "a handler of projection %r has committed the transaction of its batch. After an error or a kill, or with a second"
    " worker, events can then count twice or get lost. Remove the commit, and rebuild the view. SQLite's driver"
    " commits a first savepoint or WITH statement by itself: send these through SQLAlchemy"
)
_UNDONE = (
    "a handler of projection %r has called rollback(). That takes back all changes of its event, also those that a"
    " Session has committed. Use a savepoint, and rebuild the view if it lacks rows"
)

_logger = logging.getLogger(__name__)


class BatchGuard:
    """Watches the transaction of one batch during an `async with` block.

    Attributes:
        entry: what the batch has read first. `finish` reads it again if the batch did not always have the lock.
        has_earlier_events: whether a handler has returned since the transaction began.
    """

    def __init__(self, connection: AsyncConnection, name: str, entry: Entry) -> None:
        self._connection, self._name, self.entry = connection, name, entry
        self._driver: Any = None
        self._is_active = True  # false for the statements after the last handler
        self._is_watching = self._has_ended = self._had_rollback = self.has_earlier_events = False
        self._refusal = ""
        self._turn = TaskLock()
        self._owner, self._has_other_tasks = asyncio.current_task(), False

    async def __aenter__(self) -> Self:
        self._driver = (await self._connection.get_raw_connection()).driver_connection
        return self

    async def __aexit__(self, error_class: object, *_: object) -> None:
        self._is_active = False
        if error_class is not None and (self._has_other_tasks or self._turn.locked()):
            with anyio.CancelScope(shield=True), suppress(SQLAlchemyError):
                async with self._turn:  # the rollback must not overtake a statement of another task
                    await self._connection.execute(select(literal_column("1")))
        if error_class is not None and not self._has_ended:
            with anyio.CancelScope(shield=True), suppress(SQLAlchemyError):  # the handler's error counts
                if self.has_ended():  # a commit just before the error must be logged too
                    await self._connection.run_sync(self._check)

    def is_sending(self) -> bool:
        """Return whether the guard is sending a statement of its own in this task."""
        return self._turn.is_held_here()

    def has_ended(self) -> bool:
        """Return whether the transaction is known to have ended. Then the batch must take no further event."""
        return self._has_ended or (self._is_watching and self._has_driver() and self._has_just_ended())

    async def lock(self) -> None:
        """Keep other writers out, if reading an entry with a lock does not do that."""

    async def begin(self, sql: str) -> None:
        """Call this after the last handler, with the first queued statement if that is a text."""

    async def lend(self) -> None:
        """Call this after `watch` if a handler gets the connection itself, and with it the driver."""

    async def watch(self) -> None:
        """Call this before a handler's statements are sent. Writes at the end of a batch need no watch."""
        if not self._is_watching:
            self._is_watching, connection = True, self._connection.sync_connection
            event.listen(connection, "commit", self._before_commit)
            event.listen(connection, "rollback", self._before_rollback)
            event.listen(connection, "before_cursor_execute", self._before_cursor)

    async def finish(self) -> None:
        """Check that the offset may be saved. An error here blames no event: the projection tries smaller batches.

        Raises:
            InvalidRequestError: changes were rolled back, although their handler did not ask for that.
            OffsetMovedError: another worker has changed the view while this one had no lock.
        """
        self._is_active = False
        if self._is_watching and not self._refusal:
            await self._connection.run_sync(self._check)
        if self._refusal:
            raise InvalidRequestError(self._refusal)
        if self._had_rollback:  # only now, because a handler that raises after its rollback loses nothing
            self._warn(_UNDONE)
        if not self._was_always_locked():
            await self.lock()
            now, before = await entry_of(self._connection, self._name, locked=True), self.entry
            if (now.position, now.lineage) != (before.position, before.lineage):
                raise OffsetMovedError(self._name, before.position, now.position)
            self.entry = now

    def _warn(self, message: str) -> None:
        """Log once for a view, and again for each rebuild."""
        _warn_once(message, self._name, self.entry.build)

    def _has_driver(self) -> bool:
        """Return whether the connection is still the first one. A cancelled statement closes it."""
        connection: Any = self._connection.sync_connection
        return not connection.invalidated and connection.connection.driver_connection is self._driver

    def _has_just_ended(self) -> bool:
        """Ask the driver, without a statement."""
        return False

    def _was_always_locked(self) -> bool:
        return not self._has_ended

    def _check(self, connection: Connection) -> None:
        """Find out at the end of the batch what has become of its transaction."""

    def _before_statement(self, connection: Connection, statement: str) -> None:
        """Is called while handlers run."""

    def _before_cursor(self, connection: Connection, _cursor: object, statement: str, *_: object) -> None:
        self._before(connection, partial(self._before_statement, statement=statement))

    def _before(self, connection: Connection, step: Callable[[Connection], None]) -> None:
        """Run a step before a use of the connection. Refuse that use if its task has outlived the batch."""
        self._unwatched(step, connection)
        if asyncio.current_task() is not self._owner and not self.is_sending():
            self._has_other_tasks = True
            if not self._is_active:  # as after an error in `gather`
                raise InvalidRequestError(_TOO_LATE)

    def _before_commit(self, connection: Connection) -> None:
        self._unwatched(self._committing, connection)

    def _unwatched(self, step: Callable[[Connection], None], connection: Connection) -> None:
        """Run a step that may send statements of its own, unless the last handler has returned."""
        if not self._is_active or self.is_sending():
            return
        await_only(self._turn.acquire())  # a handler may use the connection in several tasks
        try:
            if self._is_active:
                step(connection)
        finally:
            self._turn.release()

    def _committing(self, connection: Connection) -> None:
        if self._refusal:  # the batch will be repeated, so nothing of it may stay
            self._has_ended = True
            connection.connection.rollback()
        else:
            self._note_commit()

    def _note_commit(self) -> None:
        self._has_ended, self.has_earlier_events = True, False
        self._warn(_COMMITTED)

    def _before_rollback(self, _: Connection) -> None:
        self._has_ended = self._had_rollback = True
        if self.has_earlier_events:
            self._refusal = self._refusal or ROLLED_BACK


@lru_cache(256)
def may_end_transaction(sql: str) -> bool:
    """Return whether SQL seems to commit or to roll back."""
    return _ENDS(sql) is not None


@lru_cache(1_024)
def _warn_once(message: str, name: str, _build: str) -> None:
    _logger.warning(message, name)
