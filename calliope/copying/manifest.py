"""`Manifest`: what a backup contains.

A backup is a folder that only its owner may read:

    journal.db          the journal, as a journal file, whichever store it came from
    journal.db-files/   the files of its records, if it has some
    archive.db          its archive, if it has one
    backup.json         the manifest

The manifest lets a restore notice a file that is missing, was replaced, or was used as a journal.
"""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from calliope.copying.errors import CopyRefusedError
from calliope.runtime.threads import run_in_thread
from calliope.stores.files import sync_folder
from calliope.stores.protocol import EventStore, head_of
from calliope.stores.replica.record_files import ENDING, files_in
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.frozen import FrozenFile

JOURNAL, ARCHIVE, MANIFEST = "journal.db", "archive.db", "backup.json"
RECORD_FILES = JOURNAL + ENDING

FORMAT = 1
FORMAT_WITH_FILES = 2
"""Releases that would restore the records without their files refuse it."""


class SavedJournal(msgspec.Struct, frozen=True):
    """A journal in a backup.

    Attributes:
        id: its id.
        position: its highest position.
    """

    id: str
    position: int

    @classmethod
    async def of(cls, store: EventStore) -> SavedJournal:
        """Return the description of a journal as it is now."""
        return cls(store.journal_id, await head_of(store))


class Manifest(msgspec.Struct, frozen=True):
    """What a backup contains.

    Attributes:
        journal: the journal.
        archive: its archive, or None.
        format: the version of the folder's layout.
        file_count: how many files of records it has.
    """

    journal: SavedJournal
    archive: SavedJournal | None = None
    format: int = FORMAT
    file_count: int = 0


def write_manifest(folder: Path, manifest: Manifest) -> None:
    """Write the manifest durably."""
    with new_file(folder / MANIFEST).open("wb") as file:
        file.write(msgspec.json.encode(manifest))
        file.flush()
        os.fsync(file.fileno())
    sync_folder(folder)


def read_manifest(folder: Path) -> Manifest:
    """Return the manifest of a backup.

    Raises:
        CopyRefusedError: the folder is not a complete backup, or has a newer format.
    """
    try:
        manifest = msgspec.json.decode((folder / MANIFEST).read_bytes(), type=Manifest)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:
        raise CopyRefusedError(f"{folder} is not a complete backup: it has no valid {MANIFEST}") from None
    if manifest.format not in (FORMAT, FORMAT_WITH_FILES):
        raise CopyRefusedError(f"{folder} is a backup of format {manifest.format}; this version reads 1 and 2")
    if (count := len(files_in(folder / RECORD_FILES))) < manifest.file_count:
        raise CopyRefusedError(
            f"{folder} is not a complete backup: {RECORD_FILES} has {count:,} of {manifest.file_count:,} files"
        )
    return manifest


def new_file(path: Path) -> Path:
    """Create an empty file that only its owner may use. SQLite gives the files beside it the same rights."""
    path.touch(0o600, exist_ok=False)
    return path


async def save_file(frozen: FrozenFile, path: Path) -> None:
    """Write a frozen journal file to a new path, and check all of its content."""
    await frozen.save(new_file(path))
    await close_for_good(await SqliteStore.open(path))


async def close_for_good(store: SqliteStore) -> None:
    """Close a journal so that it is one file, which can be moved."""
    await store.aclose()
    await run_in_thread(lambda: Path(f"{store.path}-mark").unlink(missing_ok=True))


@contextmanager
def partial_folder(goal: Path) -> Iterator[Path]:
    """Provide a private folder beside a path; delete what is left of it after the block."""
    folder = Path(tempfile.mkdtemp(prefix=f"{goal.name[:100]}.", suffix=".partial", dir=goal.parent))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
