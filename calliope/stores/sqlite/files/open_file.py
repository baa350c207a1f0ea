"""`OpenFile`: notices that a SQLite file was deleted, moved or replaced while a connection has it open.

SQLite keeps committing to such a file, and the commits vanish when the process ends. So a writer checks before a
transaction, to write nothing if it can know, and again between the commit and its acknowledgement.

A file is known by its device and inode, which no other file can get while it is open. Its write-ahead log and the index
of that log stay in place while any connection is open, so they are checked too. Windows does not let anyone delete or
rename a file that SQLite has open, so inodes are not compared there.

After a loss, keep the connection open: it may hold the only copy. Open no other one, because that would get the
replacement, together with the log of the old file. Closing is safe: SQLite leaves the paths of a moved file alone.
"""

import os
from collections.abc import Callable

from calliope.errors import StorageError

MAIN_FILE = "SELECT file FROM pragma_database_list, (SELECT count(*) FROM sqlite_master) WHERE name = 'main'"
"""Returns the file of a connection; empty if it has none. It reads a table, so that SQLite opens the log."""

_CAN_BE_LOST = os.name == "posix"

_Identity = tuple[int, int]


class OpenFile:
    """The files that a connection has just opened. Any thread may check them.

    Args:
        path: the database, as it was given to SQLite.
        is_intact: returns False if the content is that of another file, as after `cp`, which keeps the inode. It is
            called at the first check, and then only after the file was written, usually by a checkpoint.

    Attributes:
        path: the database, with symbolic links resolved.
    """

    def __init__(self, path: str | os.PathLike[str], is_intact: Callable[[], bool] = lambda: True) -> None:
        self.path = os.path.realpath(path)
        given = os.fspath(path) if os.path.isabs(path) else os.path.join(os.getcwd(), path)
        self._link = None if given == self.path else given
        self._is_intact = is_intact
        self._identity = _identity_of(self.path) if _CAN_BE_LOST else None
        self._written = (0, 0)
        self._log: list[tuple[str, _Identity]] = []
        self.note_log()

    def note_log(self) -> None:
        """Note which write-ahead log the connection uses. It must have read the database."""
        paths = [f"{self.path}-wal", f"{self.path}-shm"] if _CAN_BE_LOST and os.path.exists(f"{self.path}-wal") else []
        self._log = [(path, identity) for path in paths if (identity := _identity_of(path)) is not None]

    def forget_log(self) -> None:
        """Stop checking the log: without a connection, another process may rightly delete it."""
        self._log = []

    @property
    def has_own_log(self) -> bool:
        """Whether the connection's log is still at its path, where SQLite would apply it to a replacement."""
        return any(_identity_of(path) == identity for path, identity in self._log[:1])

    def check(self, outcome: str = "nothing was written") -> None:
        """Check that the paths still lead to the open files.

        Raises:
            StorageError: they do not; the message includes `outcome`.
        """
        if loss := self.loss(outcome):
            raise StorageError(loss)

    def check_commit(self) -> None:
        """Check the files after a commit, before it is acknowledged; see `check`."""
        self.check("the last write does not count as stored")

    def loss(self, outcome: str = "it accepts no write") -> str:
        """Return what happened to the files, and the remedy; empty if they are in place."""
        try:
            return self.loss_of_database(outcome) or self._loss_of_log(outcome)
        except PermissionError:  # the process has given up rights since it opened the file
            return ""

    def loss_of_database(self, outcome: str = "") -> str:
        """Return `loss`, without a look at the log."""
        try:
            status = os.stat(self.path)
        except (FileNotFoundError, NotADirectoryError):
            return self._report(self.path, "deleted or moved", outcome, self._how_to_save())
        except PermissionError:
            return ""
        if self._identity is not None and self._identity != (status.st_dev, status.st_ino):
            return self._report(self.path, "replaced", outcome, f"{self._how_to_save()}. {self._how_to_go_on()}")
        if self._written != (written := (status.st_size, status.st_mtime_ns)):
            if not self._is_intact():
                return self._report(self.path, "overwritten", outcome, self._how_to_go_on())
            self._written = written
        return ""

    def _loss_of_log(self, outcome: str) -> str:
        for path, identity in self._log:
            if _identity_of(path) != identity:
                remedy = (
                    f"Stop all programs that use {self.path} without killing them, and start none before: the last one"
                    " moves the newest writes from the log into that file. A program deletes the log if it opens a"
                    " journal or keys with the module sqlite3 too"
                )
                return self._report(path, "deleted or replaced", outcome, remedy)
        # A link that is gone does no harm: deployments delete old folders with links to shared data.
        if self._link is not None and self._identity and _identity_of(self._link) not in (None, self._identity):
            remedy = f"All earlier writes are in {self.path}. Point the link back, or restart to use the other file"
            return self._report(self._link, "pointed to another file", outcome, remedy)
        return ""

    def _report(self, path: str, fate: str, outcome: str, remedy: str) -> str:
        return f"{path} was {fate} while process {os.getpid()} had it open; {outcome}. {remedy}"

    def _how_to_save(self) -> str:
        return (
            "Do not stop the process yet: it may hold the only copy. If the file was moved, move it back. Otherwise"
            f" copy it and its -wal file to another folder; on Linux, /proc/{os.getpid()}/fd has links to them"
        )

    def _how_to_go_on(self) -> str:
        name = os.path.basename(self.path)
        return (
            f"To use the new file, stop all programs that use it, and move away the old file's {name}-wal, {name}-shm"
            f" and {name}-mark, if they are left; keep them"
        )


def _identity_of(path: str) -> _Identity | None:
    try:
        status = os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status.st_dev, status.st_ino
