"""The relay's connection to PostgreSQL, with each of the drivers. Each statement commits by itself."""

import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any

import anyio

from calliope.runtime.needs_asyncio import check_asyncio
from calliope.stores.postgres.client.drivers import Route
from calliope.stores.postgres.client.lent import connect_like, connect_like_async, driver_of, is_instance

ANSWER_SECONDS = 60.0
"""How long a statement of an asynchronous driver may take. asyncpg does not notice that a server's machine is gone."""


class BlockingConnection:
    """A connection of psycopg 3 or psycopg2."""

    def __init__(self, connect: Callable[[], Any]) -> None:
        self._connection = connect()
        self._connection.autocommit = True
        if is_instance(self._connection, "psycopg", "Connection"):
            self._connection.prepare_threshold = None  # there may be a pooler

    def rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows."""
        with self._connection.cursor() as cursor:
            cursor.execute(statement.replace("?", "%s"), values)
            rows = cursor.fetchall() if cursor.description else []
        return [tuple(bytes(each) if isinstance(each, memoryview) else each for each in row) for row in rows]

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


class AwaitedConnection:
    """A connection of asyncpg, or an asynchronous one of psycopg 3. It connects again after an error."""

    def __init__(self, connect: Callable[[], Any]) -> None:
        self._connect = connect
        self._connection: Any = None
        self._lock = anyio.Lock()

    async def rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows."""
        check_asyncio("a relay with asyncpg or an AsyncEngine")
        async with self._lock:
            try:
                with anyio.fail_after(ANSWER_SECONDS):
                    if self._connection is None:
                        self._connection = await self._connect()
                    return await self._rows(statement, values)
            except BaseException:
                self.close()
                raise

    def close(self) -> None:
        """Close the connection, without waiting for the server."""
        connection, self._connection = self._connection, None
        if is_instance(connection, "asyncpg", "Connection"):
            connection.terminate()
        elif connection is not None:
            connection.pgconn.finish()

    async def _rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        if not is_instance(self._connection, "asyncpg", "Connection"):
            cursor = await self._connection.execute(statement.replace("?", "%s"), values)
            return list(await cursor.fetchall()) if cursor.description else []
        numbers = count(1)
        numbered = re.sub(r"\?", lambda _: f"${next(numbers)}", statement)
        return [tuple(row) for row in await self._connection.fetch(numbered, *values)]


class AwaitedConnect(partial[AwaitedConnection]):
    """Returns an `AwaitedConnection`. Unlike the other ways to connect, it needs no thread."""


def postgres_connector(database: Any) -> Callable[[], BlockingConnection | AwaitedConnection]:
    """Return what connects to a URL, or like an engine of SQLAlchemy or a connection of Django.

    Raises:
        ValueError, ImportError: the URL is invalid, or the driver cannot be used.
    """
    if isinstance(database, str):
        route = Route.to(database)
        if route.driver == "asyncpg":
            return AwaitedConnect(AwaitedConnection, route.connect_asyncpg)
        return partial(BlockingConnection, route.connect)
    driver_of(database)
    if is_instance(database, "sqlalchemy", "AsyncEngine"):
        return AwaitedConnect(AwaitedConnection, partial(connect_like_async, database))
    return partial(BlockingConnection, partial(connect_like, database))
