"""A pool of connections that read a journal file. Only one thread at a time uses a connection."""

import threading
from collections.abc import Callable

import apsw

from calliope.errors import JournalBusyError, JournalClosedError
from calliope.stores.sqlite.connection import Connect, close_quietly, leave_log_alone
from calliope.stores.sqlite.files.still_connection import is_current
from calliope.stores.sqlite.history import SqliteHistory
from calliope.stores.sqlite.reader import SqliteReader
from calliope.stores.sqlite.search.blocks import Summaries

ATTEMPTS_MAX = 10
"""How often a read is repeated because the files changed meanwhile."""


class SqliteReaders:
    """Readers for any number of threads. A new connection is opened only when all others are in use.

    Args:
        connect: opens a connection.
        history: notices a restore.
        summaries: the summaries of blocks, which the readers share with the writer.
    """

    def __init__(self, connect: Connect, history: SqliteHistory, summaries: Summaries | None = None) -> None:
        self._history = history
        self._summaries = summaries
        self._connect = connect
        self._idle: list[SqliteReader] = []
        self._busy = 0
        self._closed = False
        self._changed = threading.Condition()

    def read[T](self, read: Callable[[SqliteReader], T]) -> T:
        """Call a function with a reader that no other thread uses meanwhile, and return its result.

        Raises:
            JournalClosedError: the readers were closed.
            StorageError: the file was replaced or restored.
            JournalBusyError: the files changed during every attempt, and cannot be shared with the process that writes
                them.
        """
        self._history.check()
        for _ in range(ATTEMPTS_MAX):
            reader = self._taken()
            try:
                if reader is None:
                    reader = self._new_reader()
                    self._history.compare(reader.connection)
                try:
                    result = read(reader)
                finally:  # afterwards, so that the history includes all that the caller gets
                    if not _is_in_the_past(reader):
                        self._history.compare(reader.connection)
            except Exception:
                if reader is None or is_current(reader.connection):
                    raise
            else:
                if is_current(reader.connection):
                    return result
            finally:
                self._give_back(reader)
        raise JournalBusyError("other processes kept changing the journal while it was read")

    def shrink(self) -> None:
        """Close the unused connections except one, and free the cache of that one."""
        with self._changed:
            while len(self._idle) > 1:
                close_quietly(self._idle.pop().connection)
            for reader in self._idle:
                reader.connection.release_memory()

    def close(self) -> None:
        """Wait for the current reads, then close all connections. A second call does nothing."""
        with self._changed:
            self._closed = True
            self._changed.wait_for(lambda: not self._busy)
            while self._idle:
                close_quietly(self._idle.pop().connection)

    def _taken(self) -> SqliteReader | None:
        with self._changed:
            if self._closed:
                raise JournalClosedError("the journal was closed before it was read")
            self._busy += 1
            while self._idle:
                reader = self._idle.pop()
                if is_current(reader.connection):
                    return reader
                close_quietly(reader.connection)
            return None

    def _give_back(self, reader: SqliteReader | None) -> None:
        if reader is not None and _is_in_the_past(reader):
            close_quietly(reader.connection)
            reader = None
        with self._changed:
            self._busy -= 1
            if reader is not None:
                self._idle.append(reader)
            self._changed.notify_all()

    def _new_reader(self) -> SqliteReader:
        connection = self._connect()
        connection.pragma("query_only", True)
        leave_log_alone(connection)
        return SqliteReader(connection, self._summaries)


def _is_in_the_past(reader: SqliteReader) -> bool:
    """An error's traceback can keep a cursor open. Its connection then sees no later commit."""
    return reader.connection.txn_state() != apsw.SQLITE_TXN_NONE
