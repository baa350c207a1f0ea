"""`IndexFile`: the SQLite file of an index. It is only a copy of keys, so a damaged or lost one is replaced.

It has the page checksums of a journal. `NAME-lock` beside it is locked while it is open. That file also says that NAME
was an index, so that a damaged index is told from a file of the application, which is never deleted.

All methods block, and only one thread at a time may call them.
"""

import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import apsw

from calliope.errors import CorruptJournalError, JournalBusyError, JournalFormatError
from calliope.stores.files import create_private, open_beside, read_at, sqlite_uri, write_at
from calliope.stores.sqlite.connection import close_quietly, connected
from calliope.stores.sqlite.files.inherited import new_connection
from calliope.stores.sqlite.files.page import PAGE_BYTES, RESERVED_BYTES
from calliope.stores.sqlite.files.page_checksums import VFS_NAME
from replication.restarts.node_lock import try_lock

APPLICATION_ID = 0x43616C52  # "CalR"

FORMAT = 1
"""An index of another format is replaced."""

LOG_BYTES_MAX = 4 * 1024 * 1024
"""How long the write-ahead log may grow before it is moved into the database."""

DAMAGE = (CorruptJournalError, apsw.CorruptError, apsw.NotADBError)

_WAS_AN_INDEX = b"an index of records\n"


class IndexFile:
    """An open index file.

    Args:
        path: the file, with symbolic links resolved.
        tables: the SQL that creates the tables of a new file.
        is_damaged: whether to begin with a new file in any case.

    Attributes:
        reader: a connection that cannot write.

    Raises:
        JournalBusyError: the index is open already.
        JournalFormatError: the file is not an index.
        apsw.Error, OSError: it cannot be opened.
    """

    def __init__(self, path: Path, tables: str, *, is_damaged: bool = False) -> None:
        self._path = path
        self._tables = tables
        self._log = f"{path}-wal"
        with ExitStack() as self._open:
            self._lock()
            try:
                is_usable = not is_damaged and self._connect()
            except DAMAGE:
                is_usable = False
            if not is_usable:
                for name in (self._log, f"{path}-shm", f"{path}-journal", path):
                    Path(name).unlink(missing_ok=True)
                self._connect()
            self.reader = new_connection(path, str(path), apsw.SQLITE_OPEN_READONLY, VFS_NAME)
            self._open.callback(close_quietly, self.reader)
            self.reader.config(apsw.SQLITE_DBCONFIG_DQS_DML, 0)  # a misspelt "name" is an error, not a text
            self._open = self._open.pop_all()

    def write[R](self, change: Callable[[apsw.Connection], R], *, erases: bool = False) -> R:
        """Call a function in a transaction. With `erases`, leave no overwritten value in the write-ahead log."""
        try:
            with self._writer:
                result = change(self._writer)
            if erases or os.path.getsize(self._log) > LOG_BYTES_MAX:
                self._writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()  # it gives way to other readers
        except FileNotFoundError:
            raise apsw.CorruptError("the write-ahead log was deleted") from None
        return result

    def close(self) -> None:
        """Close the file, and release its lock."""
        self._open.close()

    def _lock(self) -> None:
        lock = Path(f"{self._path}-lock")
        verdict = None if lock.exists() else self._check_kind(was_an_index=False)  # leaves no lock by another file
        descriptor = open_beside(lock, self._path)
        self._open.callback(os.close, descriptor)
        if not try_lock(descriptor):
            raise JournalBusyError(
                f"the index {self._path} is open already; share one Records among its users, or give each its own file"
            )
        if verdict is None:
            self._check_kind(was_an_index=read_at(descriptor, len(_WAS_AN_INDEX), 0) == _WAS_AN_INDEX)
        write_at(descriptor, _WAS_AN_INDEX, 0)

    def _check_kind(self, *, was_an_index: bool) -> bool:
        if not self._path.exists() or not self._path.stat().st_size:
            return True
        flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
        connection = new_connection(self._path, f"{sqlite_uri(self._path)}?immutable=1", flags)
        try:
            is_index = connection.pragma("application_id") == APPLICATION_ID or (
                was_an_index and connection.table_exists(None, "_collection")
            )
        except apsw.CorruptError, apsw.NotADBError:
            is_index = was_an_index
        finally:
            connection.close()
        if not is_index:
            raise JournalFormatError(
                f"{self._path} is not an index of records; it was not changed. Give the index a file of its own"
            )
        return True

    def _connect(self) -> bool:
        """Open the connection that writes; return False if the file must be replaced."""
        is_new = not self._path.exists() or not self._path.stat().st_size
        has_log = os.path.exists(self._log)
        if is_new and has_log:
            return False
        create_private(self._path)
        with ExitStack() as failed:
            writer = self._writer = connected(self._path, VFS_NAME, durable=False, create=True)
            failed.callback(close_quietly, writer)
            writer.set_busy_timeout(0)
            writer.pragma("secure_delete", 1)
            if is_new:
                writer.reserve_bytes("main", RESERVED_BYTES)
                writer.pragma("page_size", PAGE_BYTES)
                with writer:
                    writer.execute(f"{self._tables}; PRAGMA application_id = {APPLICATION_ID}")
                    writer.pragma("user_version", FORMAT)
            if writer.pragma("user_version") != FORMAT or writer.pragma("journal_mode", "wal") != "wal":
                return False
            writer.execute("SELECT count(*) FROM _collection").fetchall()  # opens the log
            # The log of a killed program may belong to another copy of the file, and no checksum would show that.
            if has_log and writer.pragma("integrity_check", 1) != "ok":
                return False
            self._open.push(failed.pop_all())
        return True
