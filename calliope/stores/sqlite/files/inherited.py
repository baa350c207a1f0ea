"""Opens the connections to journals and key files, and keeps their locks valid.

SQLite remembers for each file which locks the process holds. Python's module `sqlite3` is a second copy of SQLite, with
a memory of its own. In one process the two would write at once and release each other's locks, so they share no file.

The child of a fork inherits that memory, but not the locks. So a new connection in the child would take no locks, and
the parent would delete the write-ahead log under it when it closes.
SQLite forgets a file when its last connection closes. So the child first closes the connections that it inherited.
"""

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from weakref import WeakKeyDictionary

import apsw

from calliope.errors import StorageError
from calliope.stores.sqlite.files.borrowed import expect_descriptors

_own: WeakKeyDictionary[apsw.Connection, str] = WeakKeyDictionary()
"""The connections that this process opened, and their files."""

_inherited: dict[str, list[apsw.Connection]] = {}
"""The connections of the parent, by file. They stay here, because the garbage collector would close them carelessly."""

_lock = threading.Lock()


def new_connection(
    path: Path, name: str, flags: int = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE, vfs: str | None = None
) -> apsw.Connection:
    """Open a connection to the file at a path; the other arguments are those of `apsw.Connection`.

    Raises:
        StorageError: this process was forked while its parent was reading or writing the file, or the file is a
            database of Django.
    """
    file = os.path.realpath(path)
    _check_not_of_django(file)
    with _lock:
        while _inherited.get(file):
            _close(_inherited[file][-1], file)
            _inherited[file].pop()
        expect_descriptors()
        connection = apsw.Connection(name, flags=flags, vfs=vfs)
        _own[connection] = file
    return connection


@contextmanager
def probing(path: Path) -> Iterator[bool]:
    """Yield whether this process has a file open as a journal or for keys. It cannot open one during the block."""
    file = os.path.realpath(path)
    with _lock:
        yield any(each == file and connection for connection, each in _own.items())  # a closed connection is false


def _check_not_of_django(file: str) -> None:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    for alias, database in settings.DATABASES.items() if settings is not None and settings.configured else ():
        name = str(database.get("NAME") or ":memory:")
        if "lite" in database.get("ENGINE", "") and name != ":memory:" and os.path.realpath(name) == file:
            raise StorageError(
                f"{file} is Django's database {alias!r}, and Django would not see the locks of a journal or of keys in"
                " it; nothing was written. Give each a file of its own"
            )


def _close(connection: apsw.Connection, file: str) -> None:
    """Close a connection of the parent without changing a file. Rolling back would change the index of the log."""
    refusal = StorageError(
        f"this process was forked while its parent was using {file} in another thread, so it cannot open that file;"
        " fork while the journal is idle, or start the process with multiprocessing's method 'spawn'"
    )
    try:
        if connection.txn_state() == apsw.SQLITE_TXN_WRITE:
            raise refusal
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.close(force=True)
    except apsw.ConnectionClosedError:
        return
    except apsw.ThreadingViolationError as error:
        raise refusal from error


def _inherit() -> None:
    global _lock
    _lock = threading.Lock()
    for connection, file in list(_own.items()):
        _inherited.setdefault(file, []).append(connection)
    _own.clear()


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=_inherit)
