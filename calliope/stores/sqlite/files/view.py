"""Reads a journal file as it is at one moment, without changing it.

Opening a database in the usual way recovers its write-ahead log, may checkpoint it, and creates and deletes files
next to it. Here the database file is only read, and the log is copied. SQLite gets both as one database that cannot
change, through a file layer (https://sqlite.org/vfs.html) that contains no other file.

While another process writes, two things can change: pages move from the log into the database file, and the log
restarts when all its pages have moved. But SQLite moves no page that a current reader may still need from the log, and
does not restart the log before that reader ends (https://sqlite.org/wal.html, "Concurrency"). So an open read
transaction prevents both; the copy of the log contains every page that moves meanwhile. If no process has the journal
open, such a transaction is not possible, and another process may open the journal at any time: `has_changed` tells
whether that happened.
"""

import os
from contextlib import suppress
from pathlib import Path
from time import sleep
from urllib.parse import quote

import apsw

from calliope.stores.sqlite.files.inherited import new_connection
from calliope.stores.sqlite.files.page import PAGE_BYTES, check_page, is_unsealed
from calliope.stores.sqlite.files.write_ahead_log import HEADER_BYTES, WriteAheadLog

WAIT_MICROSECONDS_MAX = 1_000
"""How long SQLite waits between its hundred attempts to read a log."""

COPY_ATTEMPTS_MAX = 10
"""How often a log is copied until two copies agree."""

COPY_PAUSE_SECONDS = 0.02
"""More than enough time for a writer to finish its current frame."""

_FILE_FORMAT = 18
_ROLLBACK_MODE = b"\1\1"


class SqliteView:
    """Reads a database and its write-ahead log without changing either.

    Args:
        path: the database.
        checked: whether connections reject pages that do not match their checksums.

    Attributes:
        path: the database.
        log: a copy of the committed part of the write-ahead log.
        file_page_count: the number of whole pages in the database file.
        file_rest_bytes: the number of bytes after the last whole page.

    Raises:
        OSError, apsw.Error: a file cannot be read.
    """

    def __init__(self, path: Path, *, checked: bool = False) -> None:
        self.path = path
        self._checked = checked
        self._files: _ViewFiles | None = None
        self._state = self._current_state()
        self._reader = _reading_connection(path)
        self.log = _copied(Path(f"{path}-wal"))
        self._file = apsw.VFSFile("", str(path), [apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_MAIN_DB, 0])
        self.file_page_count, self.file_rest_bytes = divmod(self._file.xFileSize(), PAGE_BYTES)

    @property
    def page_count(self) -> int:
        """The size of the database in pages, according to the log or the header."""
        header = self.page(1)
        in_header = int.from_bytes(header[28:32], "big") if header[24:28] == header[92:96] else 0
        return self.log.page_count or in_header or self.file_page_count

    @property
    def has_changed(self) -> bool:
        """Whether the files have changed since the view was created."""
        return self._state != self._current_state()

    def page(self, number: int) -> bytes:
        """Return a page as it was last committed; shorter if the file ends within it."""
        return self.log.page(number) or self.page_of_file(number)

    def page_of_file(self, number: int) -> bytes:
        """Return a page from the database file, ignoring the log."""
        try:
            return self._file.xRead(PAGE_BYTES, (number - 1) * PAGE_BYTES)
        except apsw.IOError:
            return b""  # after the end of the file

    def page_to_serve(self, number: int) -> bytes:
        """Return the same as `page`.

        Raises:
            CorruptJournalError: the view is checked, and the page does not match its checksum.
        """
        page = self.page(number)
        if self._checked and number not in self.log and not is_unsealed(page, number):
            check_page(page, number)
        return page

    @property
    def vfs_name(self) -> str:
        """The name of the file layer that contains only this view."""
        self._files = self._files or _ViewFiles(self)
        return self._files.vfs_name

    def connect(self) -> apsw.Connection:
        """Return a connection to the database in this view. Close it before the view."""
        connection = apsw.Connection("view", flags=apsw.SQLITE_OPEN_READONLY, vfs=self.vfs_name)
        connection.pragma("temp_store", "MEMORY")
        return connection

    def close(self) -> None:
        """Close all files and connections."""
        self._files = None
        self._file.xClose()
        self.log.close()
        if self._reader is not None:
            self._reader.close()

    def _current_state(self) -> tuple[tuple[int, int] | None, ...]:
        return tuple(_state_of(Path(f"{self.path}{suffix}")) for suffix in ("", "-wal"))


class _ViewFiles(apsw.VFS):
    """A file layer that contains only one file, the view."""

    def __init__(self, view: SqliteView) -> None:
        self._view = view
        self.vfs_name = f"calliope-view-{id(self)}"
        super().__init__(self.vfs_name, "")

    def xFullPathname(self, name: str) -> str:  # noqa: N802 - SQLite's name
        return name

    def xAccess(self, pathname: str, flags: int) -> bool:  # noqa: N802
        return False

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> _ViewFile:  # type: ignore[override] # noqa: N802
        flags[1] = flags[0]
        return _ViewFile(self._view)


class _ImpatientFiles(apsw.VFS):
    """The system's file layer, with short pauses: SQLite would wait ten seconds for a damaged log to be repaired."""

    vfs_name = "calliope-impatient"

    def __init__(self) -> None:
        super().__init__(self.vfs_name, "")

    def xSleep(self, microseconds: int) -> int:  # noqa: N802
        return super().xSleep(min(microseconds, WAIT_MICROSECONDS_MAX))


_IMPATIENT_FILES = _ImpatientFiles()


class _ViewFile:
    """The database of a view, as a file that cannot be locked or changed."""

    def __init__(self, view: SqliteView) -> None:
        self._view = view
        self._byte_count = view.page_count * PAGE_BYTES

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802
        number, start = divmod(offset, PAGE_BYTES)
        page = self._view.page_to_serve(number + 1)
        if number == 0:
            page = _in_rollback_mode(page)
        return page[start : start + amount]

    def xFileSize(self) -> int:  # noqa: N802
        return self._byte_count

    def xDeviceCharacteristics(self) -> int:  # noqa: N802
        return apsw.SQLITE_IOCAP_IMMUTABLE

    def xSectorSize(self) -> int:  # noqa: N802
        return PAGE_BYTES

    def xFileControl(self, op: int, ptr: int) -> bool:  # noqa: N802
        return False

    def xLock(self, level: int) -> None:  # noqa: N802
        pass

    def xUnlock(self, level: int) -> None:  # noqa: N802
        pass

    def xCheckReservedLock(self) -> bool:  # noqa: N802
        return False

    def xClose(self) -> None:  # noqa: N802
        pass


def _in_rollback_mode(first_page: bytes) -> bytes:
    """Return the first page, changed so that SQLite does not look for a write-ahead log."""
    before, after = first_page[:_FILE_FORMAT], first_page[_FILE_FORMAT + len(_ROLLBACK_MODE) :]
    return before + _ROLLBACK_MODE + after if after else first_page


def _reading_connection(path: Path) -> apsw.Connection | None:
    """Return a connection with an open read transaction, if another process may have the journal open."""
    if not (Path(f"{path}-wal").exists() and Path(f"{path}-shm").exists()):
        return None
    name = f"file:{quote(os.fspath(path.absolute()))}?mode=ro&readonly_shm=1"
    flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    with suppress(apsw.Error):
        connection = new_connection(path, name, flags, _IMPATIENT_FILES.vfs_name)
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.execute("BEGIN")
        connection.execute("SELECT count(*) FROM sqlite_schema").fetchall()
        return connection
    return None  # the view can read damaged files without this connection


def _copied(path: Path) -> WriteAheadLog:
    """Copy a log. Repeat this if the log restarted meanwhile, or if a writer may be in the middle of a frame."""
    broken_before: int | None = None
    for _ in range(COPY_ATTEMPTS_MAX):
        header = _header_of(path)
        log = WriteAheadLog.read(path)
        if header == _header_of(path) and log.broken_at in (None, broken_before):
            return log
        broken_before = log.broken_at
        log.close()
        sleep(COPY_PAUSE_SECONDS)
    return WriteAheadLog.read(path)


def _header_of(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(HEADER_BYTES)
    except FileNotFoundError:
        return b""


def _state_of(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_size, status.st_mtime_ns
