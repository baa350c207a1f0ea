"""`EntryReads`: reads the entries of projections outside of batches. A crowd of callers shares one read."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import anyio
from sqlalchemy import StaticPool
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.access.connections import ViewConnections
from calliope.domain.views.engines.engine import SILENT_SECONDS
from calliope.domain.views.engines.one_connection import connection_in_turn
from calliope.domain.views.engines.postgres_pool import is_holding_connection
from calliope.domain.views.tables.offsets import Entry, entry_of
from calliope.runtime.waking import SharedReads


class EntryReads:
    """The reads of one view."""

    def __init__(self, connections: ViewConnections) -> None:
        self._connections = connections
        self._shared = defaultdict[str, SharedReads[Entry]](SharedReads)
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
        """Answer with an entry that the caller has locked. A read could wait behind VACUUM FULL, which waits for it."""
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

    async def wait_until_idle(self) -> None:
        """Wait for a limited time, also after a cancellation. A waiter may have left its read running."""
        with anyio.move_on_after(SILENT_SECONDS, shield=True):
            while self._shared:
                await self._shared.popitem()[1].wait_until_idle()
