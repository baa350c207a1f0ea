"""`RelayConnection`: the relay's connection to PostgreSQL, which follows a failover."""

import time
from collections.abc import Sequence
from typing import Any

import anyio

from calliope.runtime.waking import first_of
from calliope.stores.postgres.client import takeover
from calliope.stores.postgres.client.failover_watch import FailoverWatch
from calliope.stores.postgres.client.loans import discard
from calliope.stores.postgres.client.plain import PlainConnection, PostgresConnect, Waiting, server_of
from calliope.stores.postgres.client.takeover import Server


class RelayConnection:
    """Runs one statement at a time. It connects at its first use, and again after an error or a failover."""

    def __init__(self, connect: PostgresConnect) -> None:
        self._connect = connect
        self._failovers = FailoverWatch(connect.database)
        self._connection: PlainConnection | None = None
        self._server: Server | None = None
        self._lock = anyio.Lock()

    async def rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows. It fails if its primary is replaced."""
        rows: list[Any] = []

        async def run() -> None:
            rows.extend(await self._rows(statement, values))

        await first_of(run, self._watch)
        return rows

    async def close(self) -> None:
        """Close the connection, or give it back to its engine."""
        connection, self._connection, self._server = self._connection, None, None
        if connection is not None:
            await connection.close()

    async def _rows(self, statement: str, values: Sequence[object]) -> list[Any]:
        async with self._lock:
            try:
                connection = await self._to_primary()
                with anyio.fail_after(connection.answer_seconds):
                    return await connection.rows(statement, values)
            except BaseException:
                await self.close()
                raise

    async def _to_primary(self) -> PlainConnection:
        while True:
            connection = self._connection = self._connection or self._connect()
            if self._server is None:
                opened_at = time.monotonic()
                with anyio.fail_after(connection.answer_seconds):
                    await connection.open()
                    self._server = await server_of(connection)
                self._failovers.reached(connection.driver, self._server, opened_at)
            if not await self._failovers.is_left_behind(connection.driver, self._server):
                return connection
            discard(connection.driver)
            await self.close()

    async def _watch(self) -> None:
        await anyio.sleep(takeover.SUSPECT_SECONDS)
        await self._failovers.watch(self._waiting)

    def _waiting(self) -> Waiting | None:
        """Return the connection on which `rows` waits; None while it connects."""
        if self._connection is None or self._connection.driver is None:
            return None
        return Waiting(self._connection.driver, self._server)
