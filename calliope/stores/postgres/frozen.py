"""`FrozenPostgres`: a journal as it was at one moment, for backups. Other processes keep writing and removing.

All reads share one transaction with REPEATABLE READ, as those of `pg_dump` do. It takes no lock that a writer needs.
"""

from collections.abc import Callable

import anyio
import psycopg

from calliope.runtime.threads import run_in_thread
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.errors import translated
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.rows.reader_backed import ReaderBacked
from calliope.stores.tail import Tail


class FrozenPostgres(ReaderBacked[PostgresReader]):
    """Has the methods of `EventStore` that read. Call `freeze` first. A lost connection ends the moment with an error.

    Args:
        address: the address of the journal.
        journal_id: its id.
    """

    def __init__(self, address: PostgresAddress, journal_id: str) -> None:
        self.journal_id = journal_id
        self.tail = Tail()
        self._address = address
        self._reader: PostgresReader | None = None
        self._lock = anyio.Lock()

    async def freeze(self) -> None:
        """Hold the present moment, in place of an earlier one."""
        self._reader = self._reader or PostgresReader(await run_in_thread(self._address.connect))
        self.tail = Tail(await self._read(_begun))

    async def aclose(self) -> None:
        """Release the moment."""
        if self._reader is not None:
            self._reader.connection.close()

    async def _read[T](self, read: Callable[[PostgresReader], T]) -> T:
        assert self._reader is not None
        async with self._lock:
            try:
                return await run_in_thread(read, self._reader)
            except psycopg.Error as error:
                raise translated(error, self._address.shown) from error


def _begun(reader: PostgresReader) -> int:
    reader.connection.rollback()
    with reader.connection.beginning(one_moment=True):
        pass
    return reader.head()  # the first read takes the moment
