"""`FrozenFile`: a journal file as it was at one moment, for backups. Other processes keep writing.

One read transaction holds the moment, and SQLite's backup API copies its pages (https://sqlite.org/backup.html). The
write-ahead log cannot restart meanwhile, so it grows with what the others write.
"""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import apsw

from calliope.errors import CorruptJournalError, JournalBusyError, StorageFullError
from calliope.runtime.threads import run_in_thread
from calliope.stores.sqlite.connection import close_quietly
from calliope.stores.sqlite.errors import translated
from calliope.stores.sqlite.files.page_checksums import VFS_NAME
from calliope.stores.sqlite.files.still_connection import is_current
from calliope.stores.sqlite.read_only import opened_to_read
from calliope.stores.sqlite.reader import held_by

STEP_PAGES = 4_096
"""The number of pages that are copied between two chances to cancel."""


class FrozenFile:
    """Reads a journal file without changing it. Call `freeze`, then `save`, then `aclose`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: apsw.Connection | None = None

    async def freeze(self) -> None:
        """Hold the present moment, in place of an earlier one."""
        await self._run(self._freeze)

    async def save(self, path: Path) -> None:
        """Write the pages into an empty file. The store checks all of its content when it first opens that file.

        Raises:
            JournalBusyError: no process had the journal open when it was frozen, and one has changed it since.
            CorruptJournalError: a page of the journal is damaged.
            StorageError, StorageFullError: the copy cannot be written.
        """
        source = self._connection
        assert source is not None
        with closing(await self._run(lambda: apsw.Connection(str(path)))) as target:
            backup = await self._run(lambda: target.backup("main", source, "main"))
            try:
                while not await self._run(lambda: backup.step(STEP_PAGES)):
                    pass
            except StorageFullError as error:  # it names the journal, which is only read
                raise StorageFullError(f"the disk is full at {path}; free room there, and repeat") from error
            finally:
                backup.close(force=True)
        self._check_current()

    async def aclose(self) -> None:
        """Release the moment."""
        if self._connection is not None:
            close_quietly(self._connection)
            self._connection = None

    def _freeze(self) -> None:
        if self._connection is not None and not is_current(self._connection):
            close_quietly(self._connection)
            self._connection = None
        connection = self._connection = self._connection or opened_to_read(self._path, VFS_NAME).connect()
        connection.execute("ROLLBACK; BEGIN" if connection.in_transaction else "BEGIN")
        held_by(connection)  # the first read takes the moment

    async def _run[T](self, work: Callable[[], T]) -> T:
        try:
            return await run_in_thread(work)
        except (apsw.Error, OSError, CorruptJournalError) as error:
            self._check_current()  # then the error may be no damage
            raise translated(error, str(self._path)) from error

    def _check_current(self) -> None:
        if self._connection is not None and not is_current(self._connection):
            raise JournalBusyError(f"another process opened {self._path} while it was read")
