"""`salvage_hub`: builds a new hub from what is whole in the folder of a damaged one, and from a backup for the rest.

1. Copy the old registry, and keep the copy if it is whole and lacks no known change.
2. Copy the journals and the keys, and check the copies. The old files are only read, because SQLite would change them.
3. Restore the backup as `restore_hub` does, except for the journals that are whole.
4. Move the result from `salvaging` to its place. No hub starts while that folder exists.

The old files are newer than the backup, so only they have the later revocations, erasures and events of plain streams.
`salvaging` holds only copies, so the call after a kill deletes it and begins again.
"""

import os
import shutil
import sqlite3
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from calliope.copying.manifest import JOURNAL
from calliope.errors import CalliopeError, JournalFormatError
from calliope.journal import Journal
from calliope.runtime.threads import run_in_thread
from calliope.stores.files import exists, is_folder, open_to_read, sync_folder
from calliope.verification.journal_file import verify_journal
from replication.errors import SpaceError
from replication.restarts.node_lock import try_lock
from replication.spaces.backups.manifest import SavedSpace, sync_folders
from replication.spaces.backups.placing import copy_durably, restore_all
from replication.spaces.backups.sources import KEYS_REMEDY, Backup
from replication.spaces.folder import Folder, checked_path
from replication.spaces.registry import Registry
from replication.spaces.tables import SPACES, SpaceRow, Tables

type _Place = str | os.PathLike[str]


@dataclass(slots=True)
class Salvaged:
    """Where the parts of a new hub come from.

    Attributes:
        has_old_registry: whether the old registry was kept.
        whole_count: how many old journals were kept because they are whole.
        restored: the spaces whose journals come from the backup.
        unsaved: the spaces with a damaged or lost journal or key store that no backup has.
        unknown_ids: the ids of the journals and keys that belong to no space of the registry.
        failure: which spaces of the backup could not be restored, and why. They may be paused.
    """

    has_old_registry: bool
    whole_count: int = 0
    restored: list[str] = field(default_factory=list)
    unsaved: list[str] = field(default_factory=list)
    unknown_ids: list[str] = field(default_factory=list)
    failure: str = ""


async def salvage_hub(
    old: _Place, folder: _Place, *, backup: _Place | None, keys: _Place | None, without_keys: bool
) -> Salvaged:
    """Build a hub in a missing or empty folder. `backup`, `keys` and `without_keys` are as for `restore_hub`.

    Raises:
        SpaceError: a hub runs on `old`, `folder` has files, `keys` is needed, or an old file cannot be copied.
    """
    if backup is None and keys is not None:
        raise ValueError("keys needs a backup (on the command line: --backup)")
    damaged, hub = Folder(checked_path("old", old)), Folder(checked_path("folder", folder))
    draft, saved = Folder(hub.salvaging), None
    if backup is not None:
        saved = await run_in_thread(lambda: Backup(draft, backup, keys, without_keys=without_keys))
        await run_in_thread(lambda: _check_saved_keys(saved, without_keys=without_keys))
    await run_in_thread(_check_folders, damaged, hub)
    await run_in_thread(hub.create_empty)
    with hub.copying():
        await run_in_thread(_begin, damaged, draft)
        salvaged = Salvaged(await _keep_registry_if_whole(damaged, draft, saved))
        async with Registry.open(draft.path) as registry:
            await run_in_thread(_copy_spaces, damaged, draft)
            await _repair_spaces(registry, saved, salvaged)
        await run_in_thread(_publish, damaged, draft, hub)
    return salvaged


def _check_saved_keys(saved: Backup, *, without_keys: bool) -> None:
    """Refuse at once. Otherwise a forgotten option would leave a hub in which each space needs its own restore."""
    with_keys = [space for space in saved.manifest.spaces if space.content.has_keys]
    if with_keys and not without_keys and not any(saved.key_parts(space.id) for space in with_keys):
        raise SpaceError(f"nothing was changed, because this hub has backups of keys: {KEYS_REMEDY}")


def _check_folders(damaged: Folder, hub: Folder) -> None:
    if not (exists(damaged.registry) or damaged.stored_ids()):
        raise SpaceError(
            f"{damaged.path} has no registry, journal or keys of a hub; nothing was changed. Correct the path, or"
            " use `calliope hub restore BACKUP --all` if nothing is left"
        )
    if hub.path.resolve().is_relative_to(damaged.path.resolve()):
        raise SpaceError(f"the new hub must be outside {damaged.path}; move that folder away, or correct --data")
    # A new file system has `lost+found`.
    found = {path.name for path in hub.path.glob("*")} - {hub.salvaging.name, "copying.lock", "lost+found"}
    if found:
        raise SpaceError(f"{hub.path} must be missing or empty, but has {min(found)}; nothing was changed")
    if exists(lock := damaged.path / "hub.lock"):
        with open(open_to_read(str(lock)), "rb") as opened:  # `has_hub` would need a disk that can be written
            if not try_lock(opened.fileno()):
                raise SpaceError(f"a hub still runs on {damaged.path}; nothing was changed. Stop it, and repeat")


def _begin(damaged: Folder, draft: Folder) -> None:
    if exists(draft.path):
        shutil.rmtree(draft.path)
    draft.create_empty()
    for file in (damaged.registry, Path(f"{damaged.registry}-wal")):
        if exists(file):
            _copy_old(file, draft.path / file.name)


def _copy_spaces(damaged: Folder, draft: Folder) -> None:
    for name in ("spaces", "keys"):
        if is_folder(damaged.path / name):
            shutil.copytree(damaged.path / name, draft.path / name, copy_function=_copy_old)


def _copy_old(source: str | Path, target: str | Path) -> None:
    """Never skip a file: the cause may be a full disk or a wrong user, and the file the only one with an erasure."""
    try:
        copy_durably(source, target)
    except OSError as error:
        raise SpaceError(
            f"{source} cannot be copied: {error}. Remove the cause, and repeat. If its disk cannot read the file any"
            " more, move it out of the old folder, so that it counts as lost"
        ) from error


async def _keep_registry_if_whole(damaged: Folder, draft: Folder, saved: Backup | None) -> bool:
    def is_current(connection: sqlite3.Connection) -> bool:
        # These rows describe the old folder. The new one counts as restored anyway, because it gets a new `hub.lock`.
        for table in ("folder", "last_change"):
            connection.execute(f"DELETE FROM {table}")
        [number] = connection.execute("SELECT coalesce(max(seq), 0) FROM sqlite_sequence").fetchone()
        spaces = [] if saved is None else saved.manifest.spaces
        return number >= damaged.last_change() and all(_knows(connection, space) for space in spaces)

    is_kept = False
    if await run_in_thread(_is_whole_database, draft.registry):
        await (tables := Tables(draft.registry)).open()
        try:
            is_kept = await tables.transaction(is_current)
        finally:
            await tables.aclose()
    if not is_kept:
        await run_in_thread(shutil.rmtree, draft.path)  # it has only the registry yet
    return is_kept


def _knows(connection: sqlite3.Connection, space: SavedSpace) -> bool:
    """Return whether a registry has a saved space with its devices and revocations. Otherwise it is the older one."""
    row = connection.execute("SELECT is_deleted FROM spaces WHERE id = ?", (space.id,)).fetchone()
    if row is None or row[0] or space.is_deleted:
        return bool(row and row[0])
    revoked = dict(connection.execute("SELECT name, is_revoked FROM devices WHERE space = ?", (space.id,)))
    return all(device.name in revoked and revoked[device.name] >= device.is_revoked for device in space.devices)


def _is_whole_database(file: Path) -> bool:
    if not (exists(file) and file.stat().st_size):
        return False
    try:
        with closing(sqlite3.connect(file)) as connection:
            return connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    except sqlite3.DatabaseError as error:
        if error.sqlite_errorname.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
            return False
        raise SpaceError(f"{file} cannot be checked: {error}") from error


async def _repair_spaces(registry: Registry, saved: Backup | None, salvaged: Salvaged) -> None:
    draft = registry.folder
    stored = await run_in_thread(draft.stored_ids)
    whole = {each for each in stored if await _is_whole_journal(draft, each, saved)}
    without_keys = await run_in_thread(_drop_damaged_keys, draft, saved)
    names: list[str] = []
    if saved is not None:
        try:
            names = await restore_all(registry, saved, whole)
        except SpaceError as error:
            salvaged.failure = str(error)
    rows = [SpaceRow(*values) for values in await registry.tables.rows(f"{SPACES} ORDER BY name")]
    salvaged.whole_count, salvaged.unknown_ids = len(whole), sorted(stored - {row.id for row in rows})
    in_backup = set() if saved is None else {space.id for space in saved.manifest.spaces}
    for row in rows:
        was_used = bool(row.stamp) or row.id in stored
        lacks_journal = was_used and row.id not in whole
        if lacks_journal and row.name in names:
            salvaged.restored.append(row.name)
        if not row.is_deleted and (row.id in without_keys or (lacks_journal and row.id not in in_backup)):
            salvaged.unsaved.append(row.name)


async def _is_whole_journal(draft: Folder, space_id: str, saved: Backup | None) -> bool:
    """Return whether a journal has no damage, and has all that its saved part has."""
    file, part = draft.journal(space_id), None if saved is None else saved.part(space_id)
    try:
        if not (await run_in_thread(verify_journal, file)).is_whole:
            return False
    except JournalFormatError:  # it is missing, empty or overwritten
        return False
    if part is None or not await run_in_thread(exists, part / JOURNAL):
        return True
    async with Journal.open(file, read_only=True) as present:
        try:
            async with Journal.open(part / JOURNAL, read_only=True) as earlier:
                return present.store.vector.descends(earlier.store.vector) and (
                    await present.head() >= await earlier.head()
                )
        except CalliopeError:  # a damaged backup must not replace a whole journal
            return True


def _drop_damaged_keys(draft: Folder, saved: Backup | None) -> set[str]:
    """Delete the copies of damaged key stores that a backup replaces. Return the ids of those that none replaces."""
    unsaved = set()
    for folder in draft.path.glob("keys/*/"):
        if not _is_whole_database(draft.keys(folder.name)):
            if saved is not None and saved.key_parts(folder.name):
                shutil.rmtree(folder)
            else:
                unsaved.add(folder.name)
    return unsaved


def _publish(damaged: Folder, draft: Folder, hub: Folder) -> None:
    draft.note_change(damaged.last_change())
    sync_folders(draft.path)
    for path in list(draft.path.iterdir()):
        if path.suffix == ".lock":  # from a new `hub.lock`, the next opening learns that all spaces were restored
            path.unlink()
        else:
            path.rename(hub.path / path.name)
    sync_folder(hub.path)
    draft.path.rmdir()
    sync_folder(hub.path)
