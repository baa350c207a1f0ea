"""`EntryReads`: reads the entries of projections outside of batches. A crowd of callers shares one read."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, TypeVar

import anyio
from sqlalchemy import StaticPool
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.connecting.connections import ViewConnections
from calliope.domain.projections.sql.engine import SILENT_SECONDS
from calliope.domain.projections.sql.offsets import Entry, entry_of
from calliope.domain.projections.sql.one_connection import connection_in_turn, has_one_connection
from calliope.domain.projections.sql.postgres_pool import holding_connection, is_holding_connection
from calliope.errors import StorageError
from calliope.runtime.waking import SharedReads

BESIDE_SECONDS = 5.0
"""How long a batch waits for a read on a second connection. A pooler may have none, and never say so."""

T = TypeVar("T")


class EntryReads:
    """The reads of one view."""

    def __init__(self, connections: ViewConnections) -> None:
        self._connections = connections
        self._shared = defaultdict[str, SharedReads[Entry]](SharedReads)
        self._beside: set[asyncio.Task[Any]] = set()
        self._locked: dict[str, Entry] = {}

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[AsyncConnection]:
        """Provide a connection for short queries, which do not wait for those of the application."""
        # A cancelled query closes its connection, and a SQLite database in memory would end with it.
        is_fragile = not self._connections.on_postgres and isinstance(self._connections.reading().pool, StaticPool)
        async with self._connections.turn("offset"), self._connections.querying(is_select=True) as connection:
            with anyio.CancelScope(shield=is_fragile):
                yield connection

    @contextmanager
    def answering(self, name: str, entry: Entry) -> Iterator[None]:
        """Answer with an entry that the caller has locked. A read could wait behind a restore, which waits for it."""
        self._locked[name] = entry
        try:
            yield
        finally:
            del self._locked[name]

    async def latest(self, name: str) -> Entry:
        """Return a projection's entry as of this call or later."""
        if name in self._locked:
            return self._locked[name]

        async def read() -> Entry:
            async with self.connection() as connection:
                return await entry_of(connection, name)

        # A caller with a connection must not wait for another caller's read, which may be waiting for that connection.
        has_connection = is_holding_connection() or connection_in_turn(self._connections.reading())
        return await (read() if has_connection else self._shared[name].latest(read))

    async def beside_batch(self, read: Callable[[AsyncConnection], Awaitable[T]]) -> T:
        """Return the result of a read on another connection than that of the caller's batch.

        The read goes on after a timeout or a cancellation. It may be waiting for the batch, and not every driver can
        interrupt that.

        Raises:
            StorageError: the engine has a single connection, or the read took too long.
        """
        if has_one_connection(self._connections.reading()):
            raise StorageError("the engine can use only one")

        async def run() -> T:
            with holding_connection():
                async with self.connection() as connection:
                    return await read(connection)

        self._beside.add(task := asyncio.create_task(run()))
        task.add_done_callback(self._forget)
        if not (await asyncio.wait([task], timeout=BESIDE_SECONDS))[0]:
            raise StorageError(f"it gave no answer within {BESIDE_SECONDS:g} seconds")
        return task.result()

    async def wait_until_idle(self) -> None:
        """Wait for a limited time, also after a cancellation. A waiter may have left its read running."""
        with anyio.move_on_after(SILENT_SECONDS, shield=True):
            while self._shared:
                await self._shared.popitem()[1].wait_until_idle()
            if self._beside:
                await asyncio.wait(self._beside)
        for task in self._beside:
            task.cancel()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._beside.remove(task)
        if not task.cancelled():
            task.exception()  # or asyncio would log the error of a read that came too late
