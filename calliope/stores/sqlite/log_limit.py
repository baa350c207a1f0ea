"""`LogLimit`: keeps the write-ahead log of a SQLite file short while several processes use the file.

The log restarts only if a write begins when a checkpoint has moved all of it into the database, and no reader uses it.
The usual checkpoint blocks neither writers nor readers, so busy ones can prevent a restart for ever
(https://sqlite.org/wal.html#avoiding_excessively_large_wal_files). So beyond a limit, a checkpoint holds the write
lock, and waits a moment for readers. A long reader, such as a backup, still lets the log grow, and stops no writer.

This module uses only SQL, so it serves the connections of both `apsw` and `sqlite3`.
"""

import os
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

import apsw

LOG_BYTES_MAX = 32 * 1024 * 1024
"""The limit for files whose usual checkpoints SQLite runs by itself, at about 4 MB."""

READERS_MILLISECONDS = 100
"""How long a checkpoint waits for readers. All writers wait meanwhile."""

GROWTH = 1.25
"""After a reader was in the way, the log must grow by this factor before the next attempt."""

Connection = apsw.Connection | sqlite3.Connection


class LogLimit:
    """The limit as one connection applies it. Only one thread at a time may use it."""

    def __init__(self) -> None:
        self._blocked_at = 0

    def is_reached(self, size: int, limit: int) -> bool:
        """Return whether to call `restart` for a log of a size. The caller uses one unit for all sizes."""
        if size < self._blocked_at:  # the log has restarted since
            self._blocked_at = 0
        return size >= max(limit, GROWTH * self._blocked_at)

    def restart(self, connection: Connection, size: int, mode: Literal["RESTART", "TRUNCATE"]) -> None:
        """Move the whole log, unless a reader is in the way, so that the next write restarts it.

        Call this right after a write transaction. The checkpoint then usually gets the write lock before any waiter.
        """
        [(usual,)] = _run(connection, "PRAGMA busy_timeout")
        _run(connection, f"PRAGMA busy_timeout = {READERS_MILLISECONDS}")
        try:
            [(is_busy, pages, _)] = _run(connection, f"PRAGMA wal_checkpoint({mode})")
        finally:
            _run(connection, f"PRAGMA busy_timeout = {usual}")
        if is_busy and pages >= 0:  # with -1, another checkpoint was running, and this one has not waited
            self._blocked_at = size

    def commit(self, connection: Connection, log: str, commit: Callable[[], object]) -> None:
        """Call a function that commits. Then empty the log at the path `log`, if it has reached `LOG_BYTES_MAX`."""
        size = _size_of(log)
        if not self.is_reached(size, LOG_BYTES_MAX):
            commit()
            return
        [(usual,)] = _run(connection, "PRAGMA wal_autocheckpoint")
        _run(connection, "PRAGMA wal_autocheckpoint = 0")  # during that checkpoint, a waiter would take the lock
        try:
            commit()
            with suppress(apsw.Error, sqlite3.Error):  # the commit has succeeded, and the next one tries again
                self.restart(connection, size, "TRUNCATE")
        finally:
            _run(connection, f"PRAGMA wal_autocheckpoint = {usual}")


def _run(connection: Connection, statement: str) -> list[Any]:
    return connection.execute(statement).fetchall()


def _size_of(path: str) -> int:
    try:
        return os.stat(path).st_size
    except OSError:  # a database in memory has no log
        return 0
