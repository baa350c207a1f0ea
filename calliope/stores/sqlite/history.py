"""`SqliteHistory`: notices that a journal's file no longer continues what this process has read or written.

A restored file gives the lost positions to new events, so offsets, versions and summaries in memory would be wrong. The
journal then refuses all work until it is opened again.

* A new connection, or a restore with SQLite's backup API, shows the other content. So each use of a connection looks
  for the newest event that any connection has seen, and compares its session; see `sessions.py`. A newer copy of the
  journal passes.
* An old connection keeps a replaced file, and would never see a new event. So reads also compare inodes.
"""

import logging
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from weakref import WeakKeyDictionary

import apsw

from calliope.errors import JournalBusyError, StorageError
from calliope.stores.record import StoredRecord
from calliope.stores.sqlite.files.borrowed import Identity, identity_of
from calliope.stores.sqlite.files.still_connection import StillConnection, is_current
from calliope.stores.sqlite.removal.gaps import was_removed
from calliope.stores.sqlite.sessions import SESSIONS, session_at

# Not the checksum: it follows the payload, so SQLite would read all pages of a large event.
_END = f"""
    SELECT coalesce(position, 0), other_writes, timestamp, journal_id, ({SESSIONS}),
        (SELECT timestamp FROM event WHERE position = ?)
    FROM meta LEFT JOIN event ON position = (SELECT max(position) FROM event)
"""


_logger = logging.getLogger(__name__)


class _End(NamedTuple):
    position: int = 0
    other_writes: int = 0
    timestamp: int | None = None
    journal_id: bytes = b""
    sessions: bytes = b""


class SqliteHistory:
    """Compares the connections of one open journal with what it has seen. Any thread may use it.

    Args:
        given: the path with which the journal was opened.
        path: the file, with symbolic links resolved.
        file_loss: `OpenFile.loss`, if the journal can write. Its process may hold the only copy of a replaced file, so
            that loss has another remedy, and ends if the file is moved back.

    Attributes:
        refusal: why the journal refuses all work, and the remedy; empty if it does not.
        has_node: whether this process runs a node. That keeps reading a lost file, because an error would end it and
            the only copy. It reports the loss by not being ready.
    """

    def __init__(self, given: Path, path: Path, file_loss: Callable[[str], str] | None = None) -> None:
        self.refusal = ""
        self._given, self._path, self._log_path = str(given.absolute()), str(path), f"{path}-wal"
        self._file_loss = file_loss
        self.has_node = self._may_be_lost = False
        self._seen = _End()
        self._lock = threading.Lock()
        self._files = WeakKeyDictionary[apsw.Connection, tuple[Identity | None, Identity | None]]()

    def check(self) -> None:
        """Raise `StorageError` if a comparison has failed."""
        if self.refusal:
            raise StorageError(self.refusal)
        if self._may_be_lost and self._file_loss and not self.has_node:
            if loss := self._file_loss("nothing was read"):
                raise StorageError(loss)
            self._may_be_lost = False

    def compare(self, connection: apsw.Connection) -> None:
        """Compare the content and the files of a connection that is in no transaction."""
        if not (isinstance(connection, StillConnection) and connection in self._files):  # its content never changes
            self.compare_content(connection)
        self.compare_files(connection)

    def compare_content(self, connection: apsw.Connection) -> tuple[int, int]:
        """Return the highest position and the number of other writes. In a transaction, call this before any read.

        Raises:
            StorageError: the journal lacks something that this process has seen.
            JournalBusyError: the connection is outdated; use a new one.
        """
        self.check()
        seen = self._seen  # first: another thread may see a later commit than the query does
        # A search for position 0 would read the page of the oldest events, so damage there would keep the file closed.
        *values, timestamp = connection.execute(_END, (seen.position or None,)).get
        end = _End(*values)
        has_event = timestamp == seen.timestamp or was_removed(connection, seen.position, seen.position)
        has_id = end.journal_id == seen.journal_id or not seen.position  # an empty journal may take another id
        if not (has_event and has_id and end.other_writes >= seen.other_writes):
            self._refuse(connection)
        if end.sessions != seen.sessions:
            self._compare_sessions(connection, seen, end)
        self._note(end)
        return end[:2]

    def compare_files(self, connection: apsw.Connection) -> None:
        """Raise as `compare_content` does if the path leads to other files than at the connection's first call."""
        self.check()
        with suppress(PermissionError):  # the process has given up rights since it opened the file
            log = None if isinstance(connection, StillConnection) else identity_of(self._log_path)
            own = self._files.get(connection) or self._files.setdefault(connection, (identity_of(self._path), log))
            present = identity_of(self._given) or identity_of(self._path)
            if present is None or (present, log) == own:
                return
            if self._file_loss is None:
                self._refuse(connection)
            self.suspect_loss()
            self.check()

    def suspect_loss(self) -> None:
        """Let each check ask `file_loss`, until the file is in place again."""
        self._may_be_lost = True

    def note_commit(self, journal_id: str, last: StoredRecord | None, other_writes: int, sessions: bytes) -> None:
        """Note a commit of this process, with its last record if it has any, and the sessions if it has begun one."""
        seen = self._seen
        event, sessions = last or seen, sessions or seen.sessions
        self._note(_End(event.position, other_writes, event.timestamp, bytes.fromhex(journal_id), sessions))

    def _compare_sessions(self, connection: apsw.Connection, seen: _End, end: _End) -> None:
        known, found = session_at(seen.sessions, seen.position), session_at(end.sessions, seen.position)
        if found and found != known:
            self._refuse(connection)

    def _note(self, end: _End) -> None:
        with self._lock:
            if end[:2] >= self._seen[:2]:
                self._seen = end

    def _refuse(self, connection: apsw.Connection) -> None:
        if not is_current(connection):
            raise JournalBusyError(f"another process changed {self._path} while it was read")
        if not self.refusal:
            self.refusal = (
                f"{self._given} was replaced or restored while process {os.getpid()} had it open, so its positions may"
                " now belong to other events; nothing was read or written. Restart the process, or open the journal"
                " again"
            )
            _logger.error("%s", self.refusal)
        self.check()
