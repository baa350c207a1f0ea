"""`back_up`: saves a running journal and its archive as they were at one moment.

SQLite and PostgreSQL can hold a moment. The journal's comes first, because an event reaches the archive before it
leaves the journal. But a stream that is deleted in between would lose its archived events and keep the others. Every
removal first changes the journal's ledger, so both moments are taken again until the ledger stays the same meanwhile.

NATS cannot hold a moment. There the ledger must stay the same during the whole backup, or the backup starts again.
"""

import os
from contextlib import AsyncExitStack
from pathlib import Path
from typing import cast

from calliope.copying.copier import Copier, Tell, is_of_replica
from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.copying.exact import ExactCopy
from calliope.copying.manifest import (
    ARCHIVE,
    FORMAT,
    FORMAT_WITH_FILES,
    JOURNAL,
    RECORD_FILES,
    Manifest,
    SavedJournal,
    close_for_good,
    new_file,
    partial_folder,
    save_file,
    write_manifest,
)
from calliope.copying.place import NOTE_ID
from calliope.copying.record_files import add_files, folders_of
from calliope.errors import CalliopeError, JournalBusyError
from calliope.journal import Journal
from calliope.retention.ledger import LEDGER_ID, ledger_of
from calliope.retention.reader import WholeReader
from calliope.retention.stream_ends import version_of
from calliope.runtime.threads import run_in_thread
from calliope.stores.adapting import as_store
from calliope.stores.files import is_folder, sync_folder
from calliope.stores.opening import frozen, is_on_server, path_of
from calliope.stores.protocol import EventStore
from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.replica.record_files import files_in, noted_folder
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.frozen import FrozenFile
from calliope.stores.store import Store

Url = str | os.PathLike[str]

ATTEMPTS_MAX = 3
"""How often a backup starts if a journal that cannot hold a moment changes meanwhile."""

FREEZES_MAX = 1_000
"""How often the moments are taken while events are being removed. Each time takes about a millisecond."""


async def back_up(
    journal: Url,
    folder: Url,
    *,
    archive: Url | None = None,
    files: Url | None = None,
    ignore_missing_archives: bool = False,
    on_progress: Tell = lambda progress: None,
) -> Manifest:
    """Save a journal, its archive and its records' files in a new folder; return when all is durable and checked.

    Other programs may write, archive and delete meanwhile. The backup has everything that was acknowledged before the
    call. It never contains keys of personal data or the mark file of a node. Only its owner may read it.

    Args:
        journal: the path or URL of the journal. It is only read.
        folder: must not exist, or be empty.
        archive: the path or URL of its archive.
        files: the folder that its node got as `files`, if it has another path here.
        ignore_missing_archives: accept that archived events are in another archive, or that none is given.
        on_progress: called after each batch from a server.

    Raises:
        CopyRefusedError: the folder is in use, the journal's archive was not given, its folder of files is missing, or
            the journal is that of a replica on a server.
        CopyError: a file of a record is damaged; or, on NATS, events were removed during every attempt.
        ArchiveError: the archive belongs to another journal, or lacks events.
        CalliopeError, OSError: a journal is missing or damaged, or the backup cannot be written.

    After an error, a cancellation or a kill, there is no backup at `folder`. A kill leaves a folder beside it whose
    name ends with `.partial`; delete that.
    """
    return await save_backup(
        journal, folder, archive, files, on_progress, ignore_missing_archives=ignore_missing_archives
    )


async def save_backup(
    journal: Url,
    folder: Url,
    archive: Url | None = None,
    files: Url | None = None,
    on_progress: Tell = lambda progress: None,
    *,
    ignore_missing_archives: bool,
    earlier: Path | None = None,
) -> Manifest:
    """Do as `back_up`. The files of records that an `earlier` backup has become hard links to those."""
    goal = await run_in_thread(_free_folder, folder)
    async with Journal.open(journal, archive=archive, read_only=True) as live, AsyncExitStack() as stack:
        parts = {JOURNAL: _Part(journal, live.store)}
        if archive is not None and live.reader.archive is not None:
            parts[ARCHIVE] = _Part(archive, live.reader.archive.store)
        for part in parts.values():
            stack.push_async_callback(part.aclose)
        given = None if files is None else Path(files)
        if given is None and live.store.can_replicate:
            given = await noted_folder(live.store)
        remedy = "name their folder with files (on the command line: --files)"
        sources = await run_in_thread(folders_of, journal, given, remedy)
        shared = earlier and earlier / RECORD_FILES
        for _ in range(ATTEMPTS_MAX):
            if not ignore_missing_archives:
                await _check_archives(live)
            with partial_folder(goal) as partial:
                if await _saved(live.store, parts, partial, on_progress):
                    for source in sources:  # after the journal, so that no saved record lacks its file
                        await run_in_thread(add_files, source, partial / RECORD_FILES, shared)
                    manifest = await _checked(partial, ignore_missing_archives=ignore_missing_archives)
                    await run_in_thread(_publish, partial, manifest, goal)
                    return manifest
    raise CopyError(
        f"events were archived or deleted during each of {ATTEMPTS_MAX} attempts, so there is no backup: make it"
        " between two runs of the retention"
    )


def _free_folder(folder: Url) -> Path:
    goal = Path(os.path.realpath(folder))
    if not is_folder(goal.parent):
        raise CopyRefusedError(f"{folder} cannot be created: there is no folder {goal.parent}")
    if goal.exists() and (not goal.is_dir() or any(goal.iterdir())):
        raise CopyRefusedError(f"{folder} exists, and a backup replaces nothing: name a new folder")
    return goal


def _publish(partial: Path, manifest: Manifest, goal: Path) -> None:
    write_manifest(partial, manifest)
    if goal.exists():
        goal.rmdir()  # fails if another backup was faster
    partial.rename(goal)
    sync_folder(goal.parent)


class _Part:
    """A journal or an archive to save.

    Attributes:
        can_freeze: whether its store can hold a moment.
    """

    def __init__(self, url: Url, live: Store) -> None:
        if path_of(url) is None and not is_on_server(url):
            raise CopyRefusedError(f"a backup needs the path or the URL of a stored journal, not {url}")
        if is_on_server(url) and is_of_replica(live):
            raise CopyRefusedError(
                "the journal belongs to a replica and is on a server: back it up with pg_dump or `nats stream backup`"
            )
        self._live = live
        self._frozen = frozen(url, live.journal_id)
        self.can_freeze = self._frozen is not None

    async def freeze(self) -> None:
        if self._frozen is not None:
            await self._frozen.freeze()

    async def save(self, path: Path, tell: Tell) -> None:
        if isinstance(self._frozen, FrozenFile):
            await save_file(self._frozen, path)
            return
        store = self._live
        if self._frozen is not None:  # it has only reads, and a copy finds a request by repeating its `append`
            store = ReadOnlyStore(as_store(cast(EventStore, self._frozen)), path.name)
        source, target = WholeReader(store), await SqliteStore.open(new_file(path))
        try:
            await Copier(source, target, ExactCopy(source, target), tell).run(verify=True)
            await target.delete_snapshots(NOTE_ID, keep=0)
        finally:
            await close_for_good(target)

    async def aclose(self) -> None:
        if self._frozen is not None:
            await self._frozen.aclose()


async def _saved(live: Store, parts: dict[str, _Part], folder: Path, tell: Tell) -> bool:
    """Write all parts; return False if they do not show one moment."""
    for _ in range(FREEZES_MAX):
        removals = await version_of(live, LEDGER_ID)
        for part in parts.values():
            await part.freeze()
        if len(parts) == 1 or await version_of(live, LEDGER_ID) == removals:
            break
    else:
        return False

    async def is_spoiled() -> bool:
        return not all(part.can_freeze for part in parts.values()) and await version_of(live, LEDGER_ID) != removals

    try:
        for name, part in parts.items():
            await part.save(folder / name, tell)
    except CalliopeError as error:
        if isinstance(error, JournalBusyError) or await is_spoiled():
            return False
        raise
    return not await is_spoiled()


async def _checked(folder: Path, *, ignore_missing_archives: bool) -> Manifest:
    """Return the manifest of saved files. Opening them checks that the archive has all that the journal expects."""
    archive = folder / ARCHIVE if (folder / ARCHIVE).exists() else None
    async with Journal.open(folder / JOURNAL, archive=archive, read_only=True) as saved:
        if not ignore_missing_archives:
            await _check_archives(saved)
        kept = saved.reader.archive
        journals = await SavedJournal.of(saved.store), await SavedJournal.of(kept.store) if kept else None
    count = len(await run_in_thread(files_in, folder / RECORD_FILES))
    return Manifest(*journals, FORMAT_WITH_FILES if count else FORMAT, count)


async def _check_archives(journal: Journal) -> None:
    ledger, archive = await ledger_of(journal.store), journal.reader.archive
    if missing := set(ledger.archives if ledger else ()) - {archive.id if archive else ""}:
        raise CopyRefusedError(
            f"the journal has events in archive {min(missing)}, so a backup without it would be incomplete: name it"
            " with archive (on the command line: --archive), or pass ignore_missing_archives"
            " (--ignore-missing-archives)"
        )
