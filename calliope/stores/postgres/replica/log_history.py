"""`LogHistory`: detects, in a running process, that the server has lost commits of the replica log.

`history.py` knows only events, but a loss may consist of operations, states or facts. And after a loss the versions of
the log repeat, so a version identifies a state only on one connection. So each new connection reads the whole state,
and compares it with the newest one that this process has seen. States and facts leave no trace in it; the number of
the process's last batch shows their loss.

Invariant: a connection compares before it reads or writes the log, and a state is noted before it is announced.
"""

import threading
from dataclasses import replace
from typing import cast
from weakref import WeakSet

from calliope.errors import StorageError
from calliope.stores.postgres.replica.log import Connection, StoredLog
from calliope.stores.postgres.replica.log_reader import PostgresLogReader
from calliope.stores.replica.log_losses import LogLosses

_TABLE = "SELECT to_regclass('journal')::oid"  # takes no lock, so it never waits
_LACKS_BATCH = "SELECT FROM writer WHERE writer_id = %s AND batch < %s"  # the row of an idle writer may be deleted


class LogHistory:
    """Remembers the newest state of the log. Any thread may use it.

    Args:
        connection: the first connection.
        shown: names the journal in messages.

    Attributes:
        newest: the newest state that any connection has read or written.
        losses: the losses so far.
    """

    def __init__(self, connection: Connection, shown: str) -> None:
        self.newest = PostgresLogReader(connection).log(StoredLog())
        self.losses = LogLosses(shown)
        self._shown = shown
        self._batch: tuple[str, int] | None = None
        self._compared = WeakSet([connection])
        self._lock = threading.Lock()  # never held during I/O

    def note(self, log: StoredLog, batch: tuple[str, int] | None = None) -> None:
        """Remember a state, with the writer and the number of the batch if this process has committed it."""
        with self._lock:
            if log.losses == self.losses.count:
                self._batch = batch or self._batch
                if log.version > self.newest.version:
                    self.newest = log

    def compare(self, connection: Connection) -> bool:
        """Look for a loss if the connection is new. Return whether this process may follow the log on it."""
        while connection not in self._compared and not self.losses.has_stopped_node:
            with self._lock:
                known, batch = self.newest, self._batch
            _check_tables(connection)
            log = PostgresLogReader(connection).log(StoredLog(losses=known.losses))
            is_lost = not log.continues(known) or bool(batch and connection.execute(_LACKS_BATCH, batch).fetchall())
            if is_lost and connection.is_to_standby and log.version <= known.version:
                return False  # a standby may only be a moment behind
            with self._lock:
                if known.losses != self.losses.count:
                    continue  # another thread has found a loss meanwhile
                if is_lost:
                    self.losses.add()
                    self.newest, self._batch = replace(log, losses=self.losses.count), None
                elif log.version > self.newest.version:
                    self.newest = log
                self._compared.add(connection)
        return not self.losses.has_stopped_node

    def confirm(self, connection: Connection) -> None:
        """Check that a node may rely on a connection, and on what it has read there since `compare`.

        Raises:
            LogLostError: the node has stopped.
            StorageError, OperationalError: another connection may help.
        """
        if self.losses.is_node:
            _check_tables(connection)
            if not self.compare(connection):
                self.losses.check()
                raise StorageError(f"{self._shown} is a standby that lacks commits of this node")


def _check_tables(connection: Connection) -> None:
    """Close the connection and raise its error if a restore has replaced the tables."""
    ((table,),) = connection.execute(_TABLE).fetchall()
    connection.check_table(cast(int, table))
