"""`KeyFile`: a key store in a file of SQLite.

    key       one row a key; a destroyed key has neither a subject nor a secret, a shared key has no subject
    erasing   has a row while destroyed keys may still be in the file

SQLite overwrites deleted rows (`secure_delete`), but not the copies that stay behind when it moves rows to other pages.
So the whole file is written again whenever a key was destroyed, and the write-ahead log is emptied. If a process is
killed in between, the next one that opens the file does this.
"""

import os
import secrets
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import apsw

from calliope.errors import JournalBusyError, KeyStoreError
from calliope.personal.key_store import KEY_ID_BYTES, SECRET_BYTES, Key, forked_error
from calliope.runtime.forks import fork_count
from calliope.stores.files import exists
from calliope.stores.sqlite.connection import leave_log_alone
from calliope.stores.sqlite.errors import disk_advice
from calliope.stores.sqlite.files.inherited import new_connection
from calliope.stores.sqlite.files.open_file import OpenFile
from calliope.stores.sqlite.log_limit import LogLimit
from calliope.stores.sqlite.write_lock import WriteLock

APPLICATION_ID = 0x43616C4B  # "CalK"

FORMAT_VERSION = 1

BUSY_SECONDS = 10.0
"""How long a call waits for other processes."""

IDS_AT_ONCE = 500
"""How many keys one query looks for."""

_TABLES = """
CREATE TABLE IF NOT EXISTS key (
    id BLOB PRIMARY KEY,
    subject TEXT UNIQUE,
    secret BLOB
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS destroyed_key ON key (id) WHERE secret IS NULL;
CREATE TABLE IF NOT EXISTS erasing (row INTEGER) STRICT;
"""

_ADD = "INSERT INTO key VALUES (?, ?, ?) ON CONFLICT (subject) DO NOTHING"

_ERASE = """
INSERT INTO key VALUES (?, NULL, NULL)
ON CONFLICT (id) DO UPDATE SET subject = NULL, secret = NULL WHERE secret IS NOT NULL
"""


class KeyFile:
    """Keeps keys in a file, which is made if it is missing. Several processes may use it at the same time.

    Keep the file out of the backups of the journal, and back it up by itself: without it, personal data cannot be read.

    Args:
        path: the file; ":memory:" keeps the keys only as long as the object is open.
        create: whether the file is made if it is missing.

    Raises:
        KeyStoreError: the file cannot be used, or is something else.
        StorageError: in any later call, if the file was deleted, replaced or restored.
    """

    def __init__(self, path: str | PathLike[str], *, create: bool = True) -> None:
        self._shown = os.fspath(path)
        self._lock = threading.Lock()
        self._limit = LogLimit()
        self._write_lock = WriteLock(int(BUSY_SECONDS * 1000))
        self._forks = fork_count()
        self._file: OpenFile | None = None
        self._key_count = self._destroyed_count = self._rewrites = 0
        self._stamp: tuple[object, ...] = ()
        if self._shown != ":memory:" and not _is_there(Path(path)):
            if not create:
                raise KeyStoreError(f"there is no key store {self._shown}")
            _make_private(Path(path))
        with self._translated():
            self._connection = new_connection(Path(path), self._shown)
            self._connection.set_busy_timeout(int(BUSY_SECONDS * 1000))
            try:
                self._open()
                if self._connection.filename:
                    self._file = OpenFile(path, self._has_all_keys)
                    self._check(self._file.check)
            except BaseException:
                self._connection.close()
                raise

    def keys_of(self, subjects: Collection[str]) -> Mapping[str, Key]:
        """Return the key of each subject; see `KeyStore.keys_of`."""
        with self._used():
            known = self._known(subjects)
            missing = [subject for subject in subjects if subject not in known]
            if missing:
                new = [(secrets.token_bytes(KEY_ID_BYTES), each, secrets.token_bytes(SECRET_BYTES)) for each in missing]
                self._insert(_ADD, new)
                known |= self._known(missing)
            return known

    def ids_of(self, subjects: Collection[str]) -> Collection[bytes]:
        """Return the ids of the keys that subjects have; see `KeyStore.ids_of`."""
        with self._used():
            return [key.id for key in self._known(subjects).values()]

    def subjects(self) -> Mapping[str, bytes]:
        """Return every subject with the id of its key."""
        with self._used():
            return dict(self._connection.execute("SELECT subject, id FROM key WHERE subject IS NOT NULL"))

    def add(self, keys: Collection[Key]) -> None:
        """Store keys without a subject; see `KeyStore.add`."""
        with self._used():
            self._insert("INSERT INTO key VALUES (?, NULL, ?) ON CONFLICT (id) DO NOTHING", keys)

    def find(self, key_ids: Collection[bytes]) -> Mapping[bytes, bytes | None]:
        """Return the secrets of keys; see `KeyStore.find`."""
        with self._used():
            return dict(self._rows("SELECT id, secret FROM key WHERE id", key_ids))

    def destroy(self, key_ids: Collection[bytes]) -> None:
        """Erase keys; see `KeyStore.destroy`."""
        with self._used():
            with self._transaction():
                self._connection.executemany(_ERASE, [(key_id,) for key_id in key_ids])
                self._connection.execute("INSERT INTO erasing VALUES (1)")
            self._count_destroyed()
            self._write_again()

    def overwrite_destroyed(self) -> None:
        """Remove destroyed keys from the file and its log, if an interrupted `destroy` left them there."""
        with self._used():
            if self._connection.execute("SELECT 1 FROM erasing").get:
                self._write_again()
            else:
                self._empty_log()

    def destroyed_count(self) -> int:
        """Return how many keys were destroyed."""
        with self._used():
            return self._count_destroyed()

    def destroyed_ids(self) -> Collection[bytes]:
        """Return the ids of all destroyed keys."""
        with self._used():
            return [key_id for (key_id,) in self._connection.execute("SELECT id FROM key WHERE secret IS NULL")]

    def rewrites(self) -> int:
        """Return a number that changes when the file is written anew, as by a restore. It may then lack any key.

        This takes microseconds while the files are unchanged, so a caller can ask before each use of a key in memory.

        Raises:
            StorageError: the file was deleted, replaced or restored.
        """
        checked = self._stamp
        stamp = checked if self._file is None else self._file.stamp()
        # Do not wait for a call in another thread that only changes the content: it checks that before it ends.
        if stamp != checked and (stamp[:1] != checked[:1] or not self._lock.locked()):
            with self._used():
                pass
        return self._rewrites

    def close(self) -> None:
        """Close the file. Closing twice does nothing."""
        if self._forks == fork_count():  # a child leaves the connection to its parent
            with self._lock:
                file, self._file = self._file, None
                if file is not None and file.loss_of_database():
                    leave_log_alone(self._connection)
                self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, error_class: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"KeyFile({self._shown!r})"

    def _open(self) -> None:
        connection = self._connection
        connection.pragma("synchronous", "FULL")
        connection.pragma("fullfsync", True)
        connection.pragma("secure_delete", True)
        connection.pragma("temp_store", "MEMORY")  # for VACUUM, which would write all keys to a temporary file
        if connection.pragma("application_id") != APPLICATION_ID:
            self._create()
        version = connection.pragma("user_version")
        if version > FORMAT_VERSION:
            raise KeyStoreError(f"{self._shown} has format {version}; this release knows up to {FORMAT_VERSION}")
        self.overwrite_destroyed()

    def _create(self) -> None:
        connection = self._connection
        with self._transaction():
            if connection.pragma("application_id") != APPLICATION_ID:  # otherwise another process was faster
                if connection.execute("SELECT 1 FROM sqlite_schema").get:
                    raise KeyStoreError(f"{self._shown} is a database, but not one of keys; nothing was changed")
                connection.execute(_TABLES)
                connection.pragma("application_id", APPLICATION_ID)
                connection.pragma("user_version", FORMAT_VERSION)
        self._patiently(lambda: connection.pragma("journal_mode", "WAL"))

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        self._write_lock.begin(self._connection, None)  # no pauses for waiters: the journal's commit comes in between
        try:
            yield
            self._limit.commit(
                self._connection, self._connection.filename_wal, lambda: self._connection.execute("COMMIT")
            )
        except BaseException:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
            raise

    def _insert(self, statement: str, rows: Collection[tuple[Any, ...]]) -> None:
        before = self._connection.total_changes()
        with self._transaction():
            self._connection.executemany(statement, rows)
        self._key_count += self._connection.total_changes() - before

    def _count_destroyed(self) -> int:
        count: int = self._connection.execute("SELECT count(*) FROM key WHERE secret IS NULL").get
        self._destroyed_count = max(self._destroyed_count, count)
        return count

    def _has_all_keys(self) -> bool:
        """Return whether the file has all keys and erasures that were seen here. A destroyed key keeps its row."""
        self._connection.release_memory()  # the cached pages may be those of the old content
        try:
            count: int = self._connection.execute("SELECT count(*) FROM key").get
            destroyed_count = self._count_destroyed()
        except apsw.CorruptError, apsw.NotADBError, apsw.SQLError:
            return False
        self._key_count = max(self._key_count, count)
        return (count, destroyed_count) == (self._key_count, self._destroyed_count)

    def _known(self, subjects: Collection[str]) -> dict[str, Key]:
        found = self._rows("SELECT subject, id, secret FROM key WHERE subject", subjects)
        return {subject: Key(key_id, secret) for subject, key_id, secret in found}

    def _rows(self, query: str, values: Collection[str] | Collection[bytes]) -> Iterator[tuple[Any, ...]]:
        wanted = list[str | bytes](values)
        for start in range(0, len(wanted), IDS_AT_ONCE):
            some = wanted[start : start + IDS_AT_ONCE]
            yield from self._connection.execute(f"{query} IN ({','.join('?' * len(some))})", some)

    def _write_again(self) -> None:
        """Write the whole file again, without what was deleted."""
        self._patiently(lambda: self._connection.execute("VACUUM"))
        self._connection.execute("DELETE FROM erasing")
        self._empty_log()

    def _patiently(self, work: Callable[[], object]) -> None:
        """Repeat something until no other process is in the way. SQLite itself does not wait for everything."""
        deadline = time.monotonic() + BUSY_SECONDS
        while True:
            try:
                work()
            except apsw.BusyError, apsw.LockedError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.01)
            else:
                return

    def _empty_log(self) -> None:
        """Move the write-ahead log into the database and cut it off; a reader may be in the way for a moment."""
        deadline = time.monotonic() + BUSY_SECONDS
        while self._shown != ":memory:" and self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").get[0]:
            if time.monotonic() > deadline:
                raise JournalBusyError(f"a reader kept {self._shown} in use for too long; deleted keys are in its log")

    @contextmanager
    def _used(self) -> Iterator[None]:
        """Take the connection for one call. Reads are checked too: an event must not get a key that is lost."""
        with self._translated(), self._lock:
            if self._file is not None:
                self._check(self._file.check)
            changes = self._connection.total_changes()
            yield
            if self._file is not None and self._connection.total_changes() != changes:
                self._check(self._file.check_commit)

    def _check(self, check: Callable[[], None]) -> None:
        """Check the files, and the content if it was written anew: SQLite's backup API leaves the files in place."""
        assert self._file is not None
        stamp = self._file.stamp()
        try:
            check()
            if (rewrites := self._connection.pragma("schema_version")) != self._rewrites and not self._has_all_keys():
                self._file.note_restore()
                check()
        except BaseException:
            self._stamp = ()
            raise
        self._stamp, self._rewrites = stamp, rewrites

    @contextmanager
    def _translated(self) -> Iterator[None]:
        if self._forks != fork_count():
            raise forked_error(self)
        try:
            yield
        except apsw.BusyError as error:
            raise JournalBusyError(f"another process used {self._shown} for too long") from error
        except apsw.Error as error:
            raise KeyStoreError(f"the keys in {self._shown} cannot be used: {error}{disk_advice(error)}") from error


def _is_there(path: Path) -> bool:
    try:
        return exists(path)
    except OSError as error:
        raise KeyStoreError(f"{path} cannot be opened for keys: {error}") from error


def _make_private(path: Path) -> None:
    """Make the file, for its owner only."""
    try:
        os.close(os.open(path, os.O_CREAT | os.O_RDWR, 0o600))
    except OSError as error:
        raise KeyStoreError(f"{path} cannot be opened for keys: {error}") from error
