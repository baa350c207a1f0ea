"""`PostgresReaders`: a pool of connections for any number of threads.

A read can be repeated safely. So readers wait for a server that cannot be reached as long as writers do: `timeout` in
the URL.
"""

import threading
from collections.abc import Callable

import psycopg

from calliope.errors import StorageError
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.errors import is_lost, is_replaced, may_pass, translated
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.retry import Pauses

REFUSED_SECONDS = 5.0
"""How long to try again if the server responds but rejects the connection: it may have no free connection just now."""


def may_repeat(error: BaseException, address: PostgresAddress, pauses: Pauses) -> bool:
    """Return whether to try again after an error of work that can be repeated safely. If so, pause first."""
    if is_replaced(error):
        pauses.extend()  # the wait for the old primary may have taken all the time
    if isinstance(error, StorageError) and pauses.stalled >= REFUSED_SECONDS and address.is_answered():
        return False
    return (is_lost(error) or may_pass(error)) and pauses.allows_another()


class PostgresReaders:
    """Lends readers to threads. A new connection is opened only when all others are in use.

    Args:
        address: the address of the journal.
        when_found: gets the address of the primary when `seek_primary` finds it.
    """

    def __init__(self, address: PostgresAddress, when_found: Callable[[PostgresAddress], None]) -> None:
        self._address = address
        self._when_found = when_found
        self._lacks_primary = address.names_any_of_several
        self._idle: list[PostgresReader] = []
        self._lock = threading.Lock()
        self._closed = False
        self._moves = 0

    def read[T](self, read: Callable[[PostgresReader], T]) -> T:
        """Call a function with a reader of its own and return the result. Repeat while the server is unreachable.

        Raises:
            StorageError: the server was unreachable for longer than the address allows.
        """
        pauses = Pauses(self._address.timeout)
        while True:
            moves, reader = self._moves, self._taken()
            try:
                if reader is None:
                    reader = PostgresReader(self._address.connect())
                    if not reader.connection.is_to_standby:  # a later read on a standby would go back in time
                        self.seek_primary()
                reader.connection.check_primary()
                return read(reader)
            except (psycopg.Error, StorageError) as error:
                if reader is not None:
                    self._forget(reader, alone=not is_lost(error))
                    reader = None
                if self._closed or not may_repeat(error, self._address, pauses):
                    raise translated(error, self._address.shown) from error
            finally:
                self._give_back(reader, moves)

    def seek_primary(self) -> bool:
        """If the journal opened without the primary of its URL, try to move there. Return whether this call did."""
        if not self._lacks_primary:
            return False
        primary = self._address.of_writable_server()
        try:
            primary.connect().close()
        except StorageError:
            return False
        self._address = primary
        self.move()
        self._when_found(primary)
        self._lacks_primary = False  # last: another thread must not return before the old connections are gone
        return True

    def move(self) -> None:
        """Stop using the current connections, because their server is no longer the primary."""
        self._moves += 1
        self._close_idle()

    def close(self) -> None:
        """Close all connections and end the waits for a server. Connections in use close when they are returned."""
        self._closed = True
        self._close_idle()

    def _taken(self) -> PostgresReader | None:
        with self._lock:
            return self._idle.pop() if self._idle else None

    def _close_idle(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, []
        for reader in idle:
            reader.connection.close()

    def _forget(self, failed: PostgresReader, *, alone: bool) -> None:
        """Close a connection after an error, because psycopg may assume prepared statements that do not exist.

        If the connection was lost, the server may have restarted, so the idle connections are closed too.
        """
        failed.connection.close()
        if not alone:
            self._close_idle()

    def _give_back(self, reader: PostgresReader | None, moves: int) -> None:
        if reader is None or reader.connection.closed:
            return
        with self._lock:
            if not self._closed and not reader.connection.broken and moves == self._moves:
                self._idle.append(reader)
                return
        reader.connection.close()
