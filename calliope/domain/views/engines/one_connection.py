"""Lets the transactions of views take turns on an engine with a single connection, such as SQLite's in memory.

`StaticPool` lends its connection to all callers at once, so a reader would commit or roll back a part of a batch. With
`PRAGMA locking_mode=EXCLUSIVE`, the first connection keeps the file locked, so a pool must never open a second one.
"""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from weakref import WeakKeyDictionary

import anyio
from sqlalchemy import Pool, QueuePool, StaticPool, text
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.errors import StorageError

TURN_SECONDS = 10.0
"""How long a transaction waits for the connection. The transaction that has it may be waiting for this one."""

_REMEDY = "Give the view a path, a URL, or 'memory://' in a test"

_turns: WeakKeyDictionary[Pool, anyio.Semaphore] = WeakKeyDictionary()

_entered: ContextVar[tuple[list[AsyncConnection], ...]] = ContextVar("calliope_turns", default=())
"""A list for each turn of this task, or of the task that started it. It has the connection until the turn ends."""

_logger = logging.getLogger(__name__)


def warn_of_one_connection(engine: AsyncEngine) -> None:
    """Log a warning if the engine has a single connection. The application's own transactions take no turns."""
    if isinstance(engine.pool, StaticPool):
        _logger.warning(
            "the engine of this view has a single connection (StaticPool). Transactions that overlap on it commit and"
            " roll back each other's changes, so rows can get lost. %s",
            _REMEDY,
        )


async def note_exclusive_locking(connection: AsyncConnection) -> None:
    """Let transactions take turns from now on, if this connection to SQLite keeps its file locked in the pool."""
    pool = connection.engine.pool
    if isinstance(pool, QueuePool) and await connection.scalar(text("PRAGMA main.locking_mode")) == "exclusive":
        _turns.setdefault(pool, anyio.Semaphore(1))


def has_one_connection(engine: AsyncEngine) -> bool:
    """Return whether views can use only one connection of an engine."""
    return isinstance(engine.pool, StaticPool) or engine.pool in _turns


def connection_in_turn(engine: AsyncEngine) -> AsyncConnection | None:
    """Return the connection of the surrounding transaction, if that has the turn on this engine."""
    return next((each for turn in _entered.get() for each in turn if each.engine.pool is engine.pool), None)


@asynccontextmanager
async def in_turn(engine: AsyncEngine) -> AsyncIterator[AsyncConnection]:
    """Provide a connection that is not started yet. If it is SQLite's only one, first wait until it is free.

    Raises:
        StorageError: that took too long.
    """
    connection = engine.connect()
    # On PostgreSQL, a rebuild keeps a transaction open from its start to its end.
    if not has_one_connection(engine) or engine.dialect.name != "sqlite" or connection_in_turn(engine):
        yield connection
        return
    free, turn = _turns.setdefault(engine.pool, anyio.Semaphore(1)), [connection]
    try:
        with anyio.fail_after(TURN_SECONDS):
            await free.acquire()
    except TimeoutError:
        raise StorageError(
            f"another transaction has kept the engine's only connection for {TURN_SECONDS:g} seconds. {_REMEDY}"
        ) from None
    _entered.set((*filter(None, _entered.get()), turn))
    try:
        yield connection
    finally:
        turn.clear()
        free.release()
