"""`Database`: the relay's own connection to the application's database.

Each statement commits by itself. So a relay that stalls holds no lock, and a transaction pooler may lend any session.
"""

import os
import re
import sqlite3
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from anyio import to_thread

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.connections import check_file, checked_dialect, kind_of
from calliope.personal.keyring import with_extra
from calliope.stores.shown_url import without_password
from calliope.stores.sqlite.files.open_file import MAIN_FILE, OpenFile

BUSY_SECONDS = 5.0
"""How long a statement waits for the application's transactions on SQLite. Then it counts as an outage."""

_LIMITS = {"connect_timeout": 10, "keepalives_idle": 10, "keepalives_interval": 5, "tcp_user_timeout": 30_000}
"""With these settings, libpq notices within half a minute that a server is gone."""

Connect = Callable[[], Any]


class Database:
    """Runs one statement at a time in a worker thread. It connects when needed, and again after an error.

    If a SQLite file was deleted or replaced, a statement raises `StorageError`. The next one uses the new file, once
    there is one and the old file's write-ahead log, which would damage it, is gone.
    """

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._connection: Any = None
        self._file: OpenFile | None = None
        self._lock = threading.Lock()
        self._is_closed = False

    async def execute(self, statement: str, *values: object) -> list[Any]:
        """Run a statement with `?` for each value, and return its rows. Cancellation stops only the wait."""
        return await to_thread.run_sync(self._execute, statement, values, abandon_on_cancel=True)

    def close(self) -> None:
        """Close the connection now, or else when the running statement ends."""
        self._is_closed = True
        if self._lock.acquire(blocking=False):
            try:
                self._disconnect()
            finally:
                self._lock.release()

    def _execute(self, statement: str, values: tuple[object, ...]) -> list[Any]:
        try:
            with self._lock:
                try:
                    return self._rows(statement, values)
                except Exception:
                    if not self._must_stay_connected():
                        self._disconnect()
                    raise
        finally:
            if self._is_closed:
                self.close()

    def _rows(self, statement: str, values: tuple[object, ...]) -> list[Any]:
        if self._connection is None:
            self._connection = self._connect()
            if isinstance(self._connection, _Sqlite):
                self._connection.execute(MAIN_FILE).fetchall()
                self._file = OpenFile(self._connection.path)
        if self._file is None:
            cursor = self._connection.execute(statement.replace("?", "%s"), values)
            return list(cursor.fetchall()) if cursor.description else []
        self._file.check()
        if self._file.take_written():
            self._connection.execute("PRAGMA shrink_memory")
        rows: list[Any] = self._connection.execute(statement, values).fetchall()
        self._file.check_commit()
        return rows

    def _must_stay_connected(self) -> bool:
        """Return whether the file is lost, and no other one can take its place yet."""
        file = self._file
        return file is not None and bool(file.loss_of_database()) and (file.has_own_log or not Path(file.path).exists())

    def _disconnect(self) -> None:
        self._file = None
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


def connector(database: Any) -> Connect:
    """Return what connects to a database; see `Outbox.relay`.

    Raises:
        TypeError, ValueError: the database is given in no known form.
    """
    if kind_of(database) == "django":
        if checked_dialect(database.vendor) == "sqlite":
            return connector(database.settings_dict["NAME"])
        settings = database.get_connection_params()
        own = ("context", "cursor_factory", "prepare_threshold")
        return partial(_postgres, "", {name: value for name, value in settings.items() if name not in own})
    if not isinstance(database, (str, os.PathLike)):
        raise TypeError(f"database must be a path, a URL or a connection of Django, not a {type(database).__name__}")
    url = re.sub(r"^(\w+)\+\w+://", r"\1://", os.fspath(database))  # SQLAlchemy's URLs name a driver
    if url.startswith(("postgresql://", "postgres://")):
        return partial(_postgres, url, {})
    path = url.removeprefix("sqlite:///")
    if path in ("", ":memory:") or "://" in path or path.startswith("file:"):
        raise ValueError(f"database must be a SQLite file or postgresql://…, not {without_password(url)!r}")
    return partial(_sqlite, Path(path).absolute())


class _Sqlite(sqlite3.Connection):
    path: Path
    """The file as it was given; SQLite itself resolves symbolic links."""


def _sqlite(path: Path) -> sqlite3.Connection:
    """Connect with sqlite3, like the application: two copies of SQLite in a process release each other's locks."""
    if not path.is_file():
        raise OutboxError(f"there is no database {path}")
    check_file(path)
    connection = sqlite3.connect(
        path, timeout=BUSY_SECONDS, isolation_level=None, check_same_thread=False, factory=_Sqlite
    )
    connection.path = path
    return connection


def _postgres(url: str, settings: dict[str, Any]) -> Any:
    psycopg = with_extra("psycopg", "postgres")
    settings = {**_LIMITS, **psycopg.conninfo.conninfo_to_dict(url), **settings}
    return psycopg.connect(autocommit=True, prepare_threshold=None, **settings)
