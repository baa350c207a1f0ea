"""`SharedPool`: the connections to one PostgreSQL database, for all views of an event loop.

Only readers are limited, because only they come in crowds: a projection has one batch or rebuild at a time. A limit for
all would let tasks that hold a connection wait for each other. The readers of a SQLite file take the same turns.
"""

import asyncio
import logging
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Literal

import anyio
from sqlalchemy import Connection, Engine, event
from sqlalchemy.pool import ConnectionPoolEntry

from calliope.domain.views.engines.engine import SILENT_SECONDS
from calliope.domain.views.engines.postgres_engines import postgres_engine
from calliope.runtime.forks import fork_count

READERS = 8
"""How many queries run at once, by default."""

FILE_READERS = 15
"""The least number for a SQLite file, where connections cost a server nothing."""

QUIET_SECONDS = 10.0
"""How long a reader waits for its turn before the log says so."""

_ALL_BUSY = (
    "a reader of a view has waited %g seconds, because others use the connections to this database; make them"
    " shorter, or pass more than %d as SqlView(…, readers=…)"
)

_SESSION_SETTING = (
    "a statement of a view has changed a setting of its session. That costs a new connection, and a pooler passes the"
    " setting on to its other clients. Use SET LOCAL, or set_config(…, true)"
)

_SETS_SESSION = re.compile(
    r"(?is)(?:^|;|\*/)(?:\s|--[^\n]*\n)*SET\s+(?!\s|LOCAL\b|TRANSACTION\b|CONSTRAINTS\b)"
    r"|\bset_config\b(?!(?:(?!\bset_config\b).)*\btrue\s*\))"
)
_HAS_SETTINGS = "calliope_has_settings"

Kind = Literal["query", "block", "offset"]
"""Each kind of reader has its own turns, so that long blocks delay no query, and slow queries no projection."""

_pools: dict[object, SharedPool] = {}

_depth: ContextVar[int] = ContextVar("calliope_reading_depth", default=0)
"""How many transactions surround this task, or the task that started it."""

_logger = logging.getLogger(__name__)


class ReaderTurns:
    """Lets some readers of each kind use one database at once.

    Attributes:
        users: the turns of each view.
    """

    def __init__(self, readers: int) -> None:
        self.users: dict[object, defaultdict[object, anyio.Semaphore]] = {}
        self._readers = readers
        self._turns = _turns(readers)
        self._turns[0, "offset"] = anyio.Semaphore(1, fast_acquire=True)  # these reads are short
        self._has_warned = False

    def join(self, user: object, share: int) -> None:
        """Let a view have some of the turns."""
        self.users[user] = _turns(share)

    @asynccontextmanager
    async def turn(self, user: object, kind: Kind) -> AsyncIterator[None]:
        """Wait for a turn to read."""
        queue = _depth.get(), kind
        warning = asyncio.get_running_loop().call_later(QUIET_SECONDS, self._warn)
        try:
            async with self.users[user][queue], self._turns[queue]:
                warning.cancel()
                with holding_connection():
                    yield
        finally:
            warning.cancel()

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            _logger.warning(_ALL_BUSY, QUIET_SECONDS, self._readers)


class SharedPool(ReaderTurns):
    """An engine and the turns of its readers. Get one with `join_pool`."""

    def __init__(self, key: object, database: object, readers: int) -> None:
        super().__init__(readers)
        self.engine = postgres_engine(database, kept=2 * readers)
        # The listeners of an engine may set a role in each transaction, and asyncpg needs one behind a pooler.
        self.selects_without_transaction = not isinstance(database, Engine) and self.engine.dialect.driver != "asyncpg"
        event.listen(self.engine.sync_engine, "before_cursor_execute", _note_settings)
        event.listen(self.engine.sync_engine, "checkin", self._retire_with_settings)
        self._key = key
        self._has_warned_of_settings = False

    async def leave(self, user: object) -> None:
        """Close the connections if no other view uses them."""
        del self.users[user]
        if not self.users:
            del _pools[self._key]
            with anyio.move_on_after(SILENT_SECONDS):  # asyncpg waits for the server
                await self.engine.dispose()

    def _retire_with_settings(self, _connection: object, entry: ConnectionPoolEntry) -> None:
        """Keep one view's time zone, role or search path from the next user of its connection."""
        if entry.info.pop(_HAS_SETTINGS, False):
            entry.invalidate(soft=True)
            if not self._has_warned_of_settings:
                self._has_warned_of_settings = True
                _logger.warning(_SESSION_SETTING)


def is_holding_connection() -> bool:
    """Return whether the caller is within a block of `holding_connection`."""
    return _depth.get() > 0


@contextmanager
def holding_connection() -> Iterator[None]:
    """Give the readers within a block turns of their own, because those outside may be waiting for its end."""
    depth = _depth.get()
    _depth.set(depth + 1)
    try:
        yield
    finally:
        _depth.set(depth)  # `reset` fails if another task ends the block


def join_pool(user: object, database: object, readers: int) -> SharedPool:
    """Return the pool for a URL, a synchronous engine or a connection of Django. The user must leave it."""
    key = fork_count(), asyncio.get_running_loop(), database if isinstance(database, str) else id(database), readers
    pool = _pools.get(key) or _pools.setdefault(key, SharedPool(key, database, readers))
    pool.join(user, max(1, readers * 3 // 4))  # so a view whose table is locked leaves turns to the others
    return pool


def _note_settings(connection: Connection, _cursor: object, sql: str, *_: object) -> None:
    # The listeners of "begin" run before the transaction, and set the same for all views.
    if connection.in_transaction() and _SETS_SESSION.search(sql):
        connection.info[_HAS_SETTINGS] = True


def _turns(count: int) -> defaultdict[object, anyio.Semaphore]:
    return defaultdict(lambda: anyio.Semaphore(count, fast_acquire=True))
