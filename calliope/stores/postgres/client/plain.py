"""A connection outside any pool, for a relay or a watch, with each driver. Each statement commits by itself."""

import re
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, NamedTuple

import anyio
from anyio import CapacityLimiter

from calliope.runtime.needs_asyncio import check_asyncio
from calliope.runtime.threads import run_in_thread
from calliope.stores.postgres.client.drivers import Route, end_connection
from calliope.stores.postgres.client.lent import connect_like, connect_like_async, driver_of, is_instance
from calliope.stores.postgres.client.loans import Loan, cancelled_once, joined, loan_of, may_be_reused
from calliope.stores.postgres.client.takeover import WHICH_SERVER, Server, is_of_asyncpg

ANSWER_SECONDS = 60.0
"""How long a statement of an asynchronous driver may take. asyncpg does not notice that a server's machine is gone."""


class BlockingConnection:
    """One connection of psycopg 3 or psycopg2. Its calls run in worker threads; cancellation stops only the wait.

    Attributes:
        driver: the driver's connection, once it is open.
    """

    answer_seconds: float | None = None

    def __init__(self, connect: Callable[[], Any]) -> None:
        self.driver: Any = None
        self._connect = connect
        self._in_use = threading.Lock()
        self._loan: Loan | None = None
        self._is_closed = False
        self._handing_over = threading.Lock()  # either `close` sees the connection, or `_open` sees that it is late
        self._thread = CapacityLimiter(1)  # calls that hang on a server may have taken all shared threads

    async def open(self) -> None:
        """Connect."""
        await self._in_thread(self._open)

    async def rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows."""
        rows: list[Any] = await self._in_thread(partial(self._rows, statement, values))
        return rows

    async def close(self) -> None:
        """Close the connection, or give it back to its engine. A server that hangs delays this only for a moment."""
        with self._handing_over:
            self._is_closed, driver = True, self.driver
        if driver is None:  # `_open` closes a connection that comes late
            return
        if self._in_use.locked() and not (self._loan is not None and may_be_reused(driver)):
            end_connection(driver)  # the thread then fails, and closes it
        if self._loan is not None:
            await joined(self._loan.end_soon())
        else:
            self._close_unless_in_use()

    async def _in_thread(self, call: Callable[[], Any]) -> Any:
        return await run_in_thread(self._use, call, abandon_on_cancel=True, limiter=self._thread)

    def _use(self, call: Callable[[], Any]) -> Any:
        try:
            with self._in_use:
                return call() if self._loan is None else self._loan.run(call)
        finally:
            if self._is_closed and self._loan is None:
                self._close_unless_in_use()

    def _close_unless_in_use(self) -> None:
        if self._in_use.acquire(blocking=False):
            try:
                if self.driver is not None:
                    self.driver.close()
            finally:
                self._in_use.release()

    def _open(self) -> None:
        driver = self._connect()
        driver.autocommit = True
        if is_instance(driver, "psycopg", "Connection"):
            driver.prepare_threshold = None  # there may be a pooler
        with self._handing_over:
            self.driver, self._loan, is_late = driver, loan_of(driver), self._is_closed
        if is_late and self._loan is not None:
            self._loan.end()

    def _rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        with self.driver.cursor() as cursor:
            cursor.execute(statement.replace("?", "%s"), values)
            rows = cursor.fetchall() if cursor.description else []
        return [tuple(bytes(each) if isinstance(each, memoryview) else each for each in row) for row in rows]


class AwaitedConnection:
    """One connection of asyncpg, or an asynchronous one of psycopg 3.

    Attributes:
        driver: the driver's connection, once it is open.
    """

    answer_seconds: float | None = ANSWER_SECONDS

    def __init__(self, connect: Callable[[], Awaitable[Any]]) -> None:
        self.driver: Any = None
        self._connect = connect

    async def open(self) -> None:
        """Connect."""
        check_asyncio("a relay with asyncpg or an AsyncEngine")
        self.driver = await self._connect()

    async def rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows."""
        if not is_of_asyncpg(self.driver):
            running = self.driver.execute(statement.replace("?", "%s"), values)
            cursor = await (cancelled_once(running) if may_be_reused(self.driver) else running)
            return list(await cursor.fetchall()) if cursor.description else []
        numbers = count(1)
        numbered = re.sub(r"\?", lambda _: f"${next(numbers)}", statement)
        try:
            return [tuple(row) for row in await self.driver.fetch(numbered, *values)]
        except anyio.get_cancelled_exc_class():
            self.driver.terminate()  # asyncpg's `close` would wait for the server to cancel the statement
            raise

    async def close(self) -> None:
        """Close the connection, or give it back to its engine. A server that hangs delays this only for a moment."""
        driver, self.driver = self.driver, None
        if (loan := loan_of(driver)) is not None:
            await loan.end_async()
        elif is_of_asyncpg(driver):
            driver.terminate()
        elif driver is not None:
            driver.pgconn.finish()


PlainConnection = BlockingConnection | AwaitedConnection


class PostgresConnect(partial[PlainConnection]):
    """Returns a connection that is not open yet.

    Attributes:
        database: what it connects to, as `postgres_connector` takes it.
    """

    database: Any


class Waiting(NamedTuple):
    """A driver's connection that waits for an answer, and its server if that is known."""

    connection: Any
    server: Server | None


async def server_of(connection: PlainConnection) -> Server:
    """Ask which server answers an open connection."""
    [row] = await connection.rows(WHICH_SERVER, ())
    return Server.of(connection.driver, row)


def postgres_connector(database: Any) -> PostgresConnect:
    """Return what connects to a URL, or like an engine of SQLAlchemy or a connection of Django.

    Raises:
        ValueError, ImportError: the URL is invalid, or the driver cannot be used.
    """
    connect = _connector(database)
    connect.database = database
    return connect


def _connector(database: Any) -> PostgresConnect:
    if isinstance(database, str):
        route = Route.to(database)
        if route.driver == "asyncpg":
            return PostgresConnect(AwaitedConnection, route.connect_asyncpg)
        return PostgresConnect(BlockingConnection, route.connect)
    driver_of(database)
    if is_instance(database, "sqlalchemy", "AsyncEngine"):
        return PostgresConnect(AwaitedConnection, partial(connect_like_async, database))
    return PostgresConnect(BlockingConnection, partial(connect_like, database))
