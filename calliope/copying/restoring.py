"""`restore`: turns a backup into a journal and its archive again, on any store. It never replaces events.

The archive and the files of records come first, so that a restored journal never lacks them. A file appears under its
name when it is complete. An incomplete journal on a server has a snapshot, and nothing else opens it until then.
"""

import os
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from calliope.copying.copier import Copier, Tell, is_of_replica
from calliope.copying.errors import CopyRefusedError
from calliope.copying.exact import ExactCopy, can_keep_positions
from calliope.copying.manifest import (
    ARCHIVE,
    JOURNAL,
    MANIFEST,
    RECORD_FILES,
    Manifest,
    SavedJournal,
    close_for_good,
    partial_folder,
    read_manifest,
    save_file,
)
from calliope.copying.place import NOTE_ID
from calliope.copying.record_files import add_files
from calliope.retention.reader import WholeReader
from calliope.runtime.instants import system_clock
from calliope.runtime.shown_url import without_password
from calliope.runtime.threads import run_in_thread
from calliope.stores.files import is_folder, sync_folder
from calliope.stores.opening import is_on_server, opener, path_of
from calliope.stores.protocol import StoredSnapshot, head_of
from calliope.stores.record import Selection, StoredType
from calliope.stores.replica.record_files import FOLDER_FACT, beside, noted_folder
from calliope.stores.restoring import UNFINISHED_ID, note_restore
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.frozen import FrozenFile
from calliope.stores.store import Store

Url = str | os.PathLike[str]

Step = Callable[[], Awaitable[None]]

_UNFINISHED = StoredType("calliope.restoring", 1)


async def restore(
    folder: Url,
    journal: Url,
    *,
    archive: Url | None = None,
    files: Url | None = None,
    on_progress: Tell = lambda progress: None,
) -> Manifest:
    """Restore a backup; return when the journal and its archive are durable and checked.

    Both have the ids and the positions that they had. A new file is for its owner only.

    Args:
        folder: a folder that `back_up` wrote. It is only read.
        journal: a path that does not exist, or the URL of a missing or empty journal.
        archive: the same for the archive. It is needed exactly if the backup has one.
        files: the folder for the files of records, if the node gets one as `files`. Files that are there stay.
        on_progress: called after each batch to a server.

    Raises:
        CopyRefusedError: the backup is incomplete or was changed, a target is in use, or its store cannot keep this
            journal; no event was written.
        CalliopeError, OSError: the backup is damaged, or a target cannot be written.

    After an error, a cancellation or a kill, no program can open a partly restored journal. Call again to continue.
    """
    saved = Path(folder)
    manifest = await run_in_thread(read_manifest, saved)
    if (archive is None) != (manifest.archive is None):
        need = "has an archive: name its new place with" if archive is None else "has no archive: leave out"
        raise CopyRefusedError(f"the backup {folder} {need} archive (on the command line: --archive)")
    if archive is not None and _place(archive) == _place(journal):
        raise CopyRefusedError(f"the journal and its archive need two places, but both are {_place(journal)}")
    place = None if files is None else Path.cwd() / files
    async with AsyncExitStack() as stack:
        steps = [await _planned(saved / JOURNAL, manifest.journal, journal, stack, on_progress, place)]
        if archive is not None and manifest.archive is not None:
            steps.insert(0, await _planned(saved / ARCHIVE, manifest.archive, archive, stack, on_progress))
        for step in steps:
            if step is not None:
                await step()
    return manifest


async def _planned(
    file: Path, expected: SavedJournal, url: Url, stack: AsyncExitStack, tell: Tell, files: Path | None = None
) -> Step | None:
    """Check one file and its target; return the step that restores it, or None if an earlier call has done that."""
    source = await opener(file, "full", read_only=True)()
    stack.push_async_callback(source.aclose)
    if (found := await SavedJournal.of(source)) != expected:
        raise CopyRefusedError(
            f"{file} is journal {found.id} up to position {found.position}, but {MANIFEST} expects journal"
            f" {expected.id} up to position {expected.position}: the file was changed after the backup"
        )
    path, has_files = path_of(url), file.name == JOURNAL and file.with_name(RECORD_FILES).exists()
    if path is None and not is_on_server(url):
        raise CopyRefusedError(f"a restore needs a path or the URL of a server, not {url}")
    if path is not None and await run_in_thread(_is_free, path):
        if files is None and has_files and (noted := await noted_folder(source)):
            raise CopyRefusedError(
                f"the node of this backup had its files in {noted}: name that or a new folder with files (on the"
                " command line: --files)"
            )
        return partial(_restore_file, file, path, files)
    if path is not None and file.name != ARCHIVE:
        raise _in_use(url)
    target = await opener(url, "full", read_only=path is not None, unfinished=True)()
    stack.push_async_callback(target.aclose)
    if not await target.list_snapshots(UNFINISHED_ID):
        if file.name == ARCHIVE and await _have_same_end(source, target):
            return None
        if path is not None or await head_of(target) or is_of_replica(target):
            raise _in_use(url)
    if is_of_replica(source) or has_files:
        raise CopyRefusedError(f"{file} belongs to a replica, so it can be restored only to a file")
    if not target.can_restore or (found.position and not await can_keep_positions(source, target)):
        raise CopyRefusedError(
            f"{_place(url)} cannot have the positions of {file}: restore it to a file or to PostgreSQL, and move it"
            " from there with `calliope copy`"
        )
    return partial(_restore_on_server, WholeReader(source), target, tell)


async def _restore_file(file: Path, path: Path, files: Path | None) -> None:
    frozen = FrozenFile(file)
    with partial_folder(path) as folder:
        try:
            await frozen.freeze()
            await save_file(frozen, folder / JOURNAL)
        finally:
            await frozen.aclose()
        store = await SqliteStore.open(folder / JOURNAL)
        try:
            await note_restore(store, store, system_clock())
            if await noted_folder(store) != files:
                await store.remember(FOLDER_FACT, None if files is None else bytes(files))
        finally:
            await close_for_good(store)
        if file.name == JOURNAL:
            await run_in_thread(add_files, file.with_name(RECORD_FILES), files or beside(path))
        await run_in_thread(_publish, folder / JOURNAL, path)


def _publish(file: Path, path: Path) -> None:
    if not _is_free(path):  # a program has started meanwhile
        raise _in_use(path)
    file.rename(path)
    sync_folder(path.parent)


async def _restore_on_server(source: WholeReader, target: Store, tell: Tell) -> None:
    await target.save_snapshot(StoredSnapshot(UNFINISHED_ID, 0, _UNFINISHED, system_clock(), b"\xc0"))
    await Copier(source, target, ExactCopy(source, target), tell).run(verify=True)
    await note_restore(source, target, system_clock())
    for snapshot_id in (UNFINISHED_ID, NOTE_ID):
        await target.delete_snapshots(snapshot_id, keep=0)


async def _have_same_end(source: Store, target: Store) -> bool:
    saved = await SavedJournal.of(source)
    if await SavedJournal.of(target) != saved:
        return False
    everything, after = Selection(skip_removed=True), max(saved.position - 1, 0)
    ours, theirs = [(await store.read_all(everything, after=after, limit=1)).records for store in (source, target)]
    return ours == theirs


def _is_free(path: Path) -> bool:
    """Return whether there is no file at a path; raise an error if no journal can be put there anyway."""
    if os.path.lexists(path):
        return False
    if not is_folder(path.parent):
        raise CopyRefusedError(f"{path} cannot be created: there is no folder {path.parent}")
    for suffix in ("-wal", "-shm", "-mark", "-journal"):
        if os.path.lexists(f"{path}{suffix}"):
            raise CopyRefusedError(f"{path}{suffix} was left by another journal: move it away; nothing was restored")
    return True


def _in_use(url: Url) -> CopyRefusedError:
    what = "has events" if is_on_server(url) else "exists"
    return CopyRefusedError(f"{_place(url)} {what}, and a restore replaces nothing: move it away, or name a new place")


def _place(url: Url) -> str:
    return without_password(url) if is_on_server(url) else os.path.realpath(path_of(url) or url)
