"""Takes a connection from an application's engine, and gives it back as it was.

The engine may get its connections from a pool outside SQLAlchemy, such as `psycopg_pool` with `close_returns=True`.
Then `close` hands the same connection to the application's next transaction. So such a connection goes back without a
statement or a transaction, and with its earlier settings. If that fails, it is broken first, and the pool replaces it.

Each loan also ends in SQLAlchemy, so that the application's listeners see a `checkin` for each `checkout`.

Invariant: no call of ours runs on a connection after it has gone back.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import anyio
from anyio import CapacityLimiter
lazy import psycopg
lazy import sqlalchemy
lazy import sqlalchemy.util

from calliope.runtime.background_tasks import detached
from calliope.runtime.threads import run_in_thread
from calliope.stores.postgres.client.drivers import VERSIONS_MIN, end_connection
from calliope.stores.postgres.client.takeover import is_of_asyncpg

RETURN_SECONDS = 2.0
"""How long a connection may take to become idle before it is broken, and a caller waits for that. A server may hang."""

ACTIVE = 1
"""libpq's status of a connection whose statement is running."""

_SETTINGS = (
    *("isolation_level", "read_only", "readonly", "deferrable", "autocommit"),
    *("prepare_threshold", "cursor_factory"),
)
"""The attributes of psycopg 3 and psycopg2 that views and relays change, also through SQLAlchemy."""

_loans: dict[int, Loan] = {}
"""The open loans, by the id of the driver's connection. A forked process must not collect its parent's."""


class Settings:
    """The settings that a connection of psycopg 3 or psycopg2 has now. Restoring them needs an idle connection."""

    def __init__(self, driver: Any) -> None:
        self._driver = driver
        self._values = {name: getattr(driver, name) for name in _SETTINGS if hasattr(driver, name)}

    def restore(self) -> None:
        """Restore those of a synchronous connection."""
        for name, value in self._changed().items():
            setattr(self._driver, name, value)

    async def restore_async(self) -> None:
        """Restore those of an asynchronous connection. This sends nothing to the server."""
        for name, value in self._changed().items():
            if (setter := getattr(self._driver, f"set_{name}", None)) is not None:
                await setter(value)
            else:
                setattr(self._driver, name, value)

    def _changed(self) -> dict[str, Any]:
        return {name: value for name, value in self._values.items() if getattr(self._driver, name) != value}


class Loan:
    """A connection that a synchronous engine, or the `sync_engine` of an `AsyncEngine`, has just opened.

    It comes from a copy of the engine's pool. The pool itself may lend an idle connection to a primary that hangs, or
    one with the application's open transaction.

    Attributes:
        driver: the driver's connection.
    """

    def __init__(self, engine: Any) -> None:
        self._pool = _copy_of(engine.pool)
        self._connection = sqlalchemy.Connection(engine, self._pool.connect())
        self.driver: Any = self._connection.connection.driver_connection
        try:
            self._connection.connection.commit()  # what a listener has set
        except BaseException:
            self._connection.invalidate()
            raise
        self._settings = Settings(self.driver)
        self._encoding = "" if is_of_asyncpg(self.driver) else encoding_of(self.driver)
        self._in_use, self._is_over = threading.Lock(), False
        _loans[id(self.driver)] = self

    def run[T](self, call: Callable[[], T]) -> T:
        """Make a blocking call on the connection, unless the loan has ended. An abandoned thread may come that late."""
        with self._in_use:
            if self._is_over:
                raise ConnectionError("the connection is closed")
            return call()

    def end_soon(self) -> threading.Thread:
        """Give a synchronous connection back in a thread of its own, which no cancellation stops. Return that."""
        thread = threading.Thread(target=self.end, name="calliope-loan-ending", daemon=True)
        thread.start()
        return thread

    def end(self) -> None:
        """Give a synchronous connection back. A call may still run on it, in an abandoned thread."""
        if _loans.pop(id(self.driver), None) is None:
            return
        self._is_over = True
        if not (is_whole := self._settles_in_time()):
            _break(self.driver)
            if is_from_psycopg_pool(self.driver):
                self.driver._pool.putconn(self.driver)  # noqa: SLF001 - `close` tells it of no broken connection
                self.driver._pool = None  # noqa: SLF001 - or in older versions, a second time
        self._check_in(is_whole=is_whole)

    async def end_async(self) -> None:
        """Give an asynchronous connection back. That is completed even if the caller is cancelled."""
        if _loans.pop(id(self.driver), None) is not None:
            await completed(self._end_async)

    async def _end_async(self) -> None:
        driver = self.driver
        is_whole = not driver.is_closed() if is_of_asyncpg(driver) else await settle(driver, self._settings)
        with anyio.move_on_after(RETURN_SECONDS):  # asyncpg waits for the server
            await sqlalchemy.util.greenlet_spawn(self._check_in, is_whole=is_whole)

    def _settles_in_time(self) -> bool:
        """Make the connection idle with its settings, and return whether that has worked."""
        failed = threading.Event()

        def give_up() -> None:
            failed.set()
            end_connection(self.driver)  # each call that waits for the server then fails

        timer = threading.Timer(RETURN_SECONDS, give_up)
        timer.daemon = True
        timer.start()
        try:
            self._settle()
        except Exception:  # each driver has errors of its own
            failed.set()
        timer.cancel()
        timer.join()  # it must not break a connection that the application has again
        return not failed.is_set()

    def _settle(self) -> None:
        driver = self.driver
        if self._in_use.locked() and _can_cancel_in_time(driver):
            with suppress(driver.Error):
                driver.cancel_safe(timeout=RETURN_SECONDS)
        with self._in_use:
            driver.rollback()
            if may_be_reused(driver):
                driver.autocommit = True  # a rollback would take the encoding back
                set_encoding(driver, self._encoding)
                self._settings.restore()

    def _check_in(self, *, is_whole: bool) -> None:
        if not is_whole:
            self._connection.invalidate()
        self._connection.close()
        self._pool.dispose()


def loan_of(driver: object) -> Loan | None:
    """Return the open loan of a driver's connection; None if it is not from an engine."""
    return _loans.get(id(driver))


def is_from_psycopg_pool(driver: object) -> bool:
    """Return whether `psycopg_pool` has lent a connection. No public name tells it."""
    return getattr(driver, "_pool", None) is not None


def may_be_reused(driver: object) -> bool:
    """Return whether `close` may give a connection to a pool. A class of the application can do that too."""
    return is_from_psycopg_pool(driver) or type(driver).__module__.partition(".")[0] not in VERSIONS_MIN


def encoding_of(driver: Any) -> str:
    """Return the client encoding of a connection of psycopg 3 or psycopg2."""
    return str(driver.info.parameter_status("client_encoding"))


def set_encoding(driver: Any, encoding: str) -> None:
    """Set the client encoding of a synchronous connection that is in autocommit mode."""
    if hasattr(driver, "set_client_encoding"):  # psycopg2 must be told
        driver.set_client_encoding(encoding)
    elif encoding_of(driver) != encoding:
        driver.execute(f"SET client_encoding TO '{encoding}'")


async def settle(driver: Any, settings: Settings) -> bool:
    """Make an asynchronous connection of psycopg 3 idle, with its settings. If that fails, break it; return False."""
    if driver.info.transaction_status != ACTIVE:  # otherwise psycopg has tried to cancel the statement, in vain
        with anyio.move_on_after(RETURN_SECONDS), suppress(driver.Error):
            await driver.rollback()
            await settings.restore_async()
            return True
    _break(driver)
    if is_from_psycopg_pool(driver):  # as in `Loan.end`
        await driver._pool.putconn(driver)  # noqa: SLF001
        driver._pool = None  # noqa: SLF001
    return False


async def joined(ending: threading.Thread) -> None:
    """Wait for the thread of `Loan.end_soon`, but not for a server that hangs."""
    with anyio.CancelScope(shield=True):
        await run_in_thread(ending.join, RETURN_SECONDS, limiter=CapacityLimiter(1))


async def completed(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run short work to its end, also if the caller is cancelled. `Task.cancel` ignores the shields of anyio."""
    ended = asyncio.Event()

    async def run() -> None:
        try:
            await work()
        finally:
            ended.set()

    detached(run)
    with anyio.CancelScope(shield=True):
        await ended.wait()


async def cancelled_once[T](statement: Coroutine[Any, Any, T]) -> T:
    """Await a statement of psycopg 3. After a cancellation, give psycopg a moment to end it and keep its connection.

    A cancel scope of anyio would cancel that too, and psycopg would close the connection.
    """
    task = asyncio.ensure_future(statement)
    try:
        return await asyncio.shield(task)
    finally:
        for _ in range(2):  # the second cancellation is for a server that hangs
            if task.cancel():
                with anyio.CancelScope(shield=True):
                    await asyncio.wait([task], timeout=RETURN_SECONDS)


def _can_cancel_in_time(driver: Any) -> bool:
    """Return whether cancelling a statement has a time limit. That needs psycopg 3.2 and libpq 17."""
    return hasattr(driver, "cancel_safe") and psycopg.capabilities.has_cancel_safe()


def discard(driver: Any) -> None:
    """End an idle connection of any driver before it is given back, so that a pool of the application replaces it."""
    if is_of_asyncpg(driver):
        driver.terminate()
    else:
        _break(driver)


def _break(driver: Any) -> None:
    """End a connection for good, so that no pool can lend it again."""
    if hasattr(driver, "pgconn"):
        driver.pgconn.finish()
    else:  # a pool notices a lost connection of psycopg2 by its `closed`, which only a failed call sets
        end_connection(driver)
        with suppress(driver.Error):
            driver.poll()


def _copy_of(pool: Any) -> Any:
    """Return an empty pool that connects like another one, and has its listeners."""
    copy = pool.recreate()
    if once := pool.dispatch.first_connect:  # a copy of these listeners would not know that they have run
        copy.dispatch.first_connect = once.for_modify(pool.dispatch)
    return copy
