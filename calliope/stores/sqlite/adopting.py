"""Journal files that another program wrote: copies by `.backup`, `VACUUM INTO` or Litestream, and changed originals.

The pages of these files have no checksums, or outdated ones, so damage from copying would not be noticed. Before such a
file is used, all its content is checked in the other ways: each record, state and log entry by its own checksum, each
index against the records, and each table by SQLite. Then the pages get their checksums, and the file is a journal like
any other.

A copy may be older than the mark next to it, because it replaced a journal that had continued after the copy was made:
see `checks/copies.py`.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import apsw

from calliope.errors import CorruptJournalError
from calliope.stores.sqlite.checks.contents import ContentWalk
from calliope.stores.sqlite.checks.copies import is_written_by_others
from calliope.stores.sqlite.checks.damage import Damage
from calliope.stores.sqlite.checks.pages import damaged_log, damaged_pages, pages_with_old_checksums
from calliope.stores.sqlite.connection import connected
from calliope.stores.sqlite.files.first_page import is_backup, was_rewritten
from calliope.stores.sqlite.files.high_water_mark import HighWaterMark, Marked
from calliope.stores.sqlite.files.page import PAGE_BYTES
from calliope.stores.sqlite.files.page_checksums import accept_pages
from calliope.stores.sqlite.files.view import SqliteView
from calliope.stores.sqlite.reader import held_by
from calliope.stores.sqlite.schema import changed_tables, transaction


def opened_as_what_it_is[T](
    path: Path, mark: HighWaterMark, open_own: Callable[[], T], open_copy: Callable[[], T]
) -> T:
    """Open a journal file with one of two functions, depending on which program wrote it.

    Args:
        path: the file.
        mark: the mark of the journal.
        open_own: opens a file whose pages have valid checksums.
        open_copy: opens a file that another program wrote.

    Raises:
        CorruptJournalError: data is damaged or missing.
    """
    if not is_surely_a_copy(path, mark):
        try:
            return open_own()
        except CorruptJournalError:
            if not _first_page(path):
                raise
            with closing(SqliteView(path)) as view:
                if not is_written_by_others(view):
                    raise
    return open_copy()


def check_copy(path: Path, mark: HighWaterMark) -> None:
    """Check all content of a file without using the checksums of its pages.

    Raises:
        CorruptJournalError: data is damaged or missing.
    """
    with closing(SqliteView(path)) as view:
        damage = next(_damages(view, mark.read()), None)
    if damage is not None:
        raise CorruptJournalError(
            f"{path} was written by another program and is damaged: {damage}. If it is a copy that replaced another"
            f" journal, move away {path.name}-wal, which the other journal left behind"
        )


def adopt(path: Path, vfs: str, mark: HighWaterMark) -> None:
    """Check all content of a file, then give its pages their checksums and write its mark.

    Raises:
        CorruptJournalError: data is damaged or missing; nothing was changed.
    """
    check_copy(path, mark)
    with closing(connected(path, vfs, create=False, seal=True)) as connection:
        mark.write(*held_by(connection))
        mark.close()
        connection.pragma("journal_mode", "wal")
        with transaction(connection):  # a write, so that the checkpoint has something to do
            connection.pragma("user_version", connection.pragma("user_version"))
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
    with closing(SqliteView(path)) as view:
        accept_pages(path, pages_with_old_checksums(view))  # a reader such as Litestream may have prevented the sealing


def mended(path: Path, vfs: str, mark: HighWaterMark) -> bool:
    """Adopt a journal that another program changed while it was open. Return whether it was changed and is undamaged.

    A program that adds tables also uses free pages, and changes the lists of free pages.
    """
    if not was_rewritten(_first_page(path)):
        return False
    try:
        adopt(path, vfs, mark)
    except CorruptJournalError:
        return False
    return True


def is_surely_a_copy(path: Path, mark: HighWaterMark) -> bool:
    """Return whether another program wrote the file and this library has not opened it yet."""
    first_page = _first_page(path)
    return was_rewritten(first_page) and (not mark.path.exists() or is_backup(first_page))


def is_new_backup(path: Path) -> bool:
    """Return whether one of SQLite's tools made the file as a copy, and this library has not opened it yet."""
    return was_rewritten(first_page := _first_page(path)) and is_backup(first_page)


def _damages(view: SqliteView, marked: Marked | None) -> Iterator[Damage]:
    yield from damaged_log(view, marked)
    yield from damaged_pages(view)
    with closing(view.connect()) as connection:
        for name in changed_tables(connection):
            yield Damage(f"table {name}", "it is missing, or not as it was made")
    yield from ContentWalk(view, marked).damages()


def _first_page(path: Path) -> bytes:
    """Return the first page of a file; empty without a file, or if SQLite must first undo an interrupted creation."""
    if not path.is_file() or Path(f"{path}-journal").exists():
        return b""
    file = apsw.VFSFile("", str(path), [apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_MAIN_DB, 0])
    try:
        return file.xRead(min(PAGE_BYTES, file.xFileSize()), 0)
    finally:
        file.xClose()
