"""`Backup`: chooses the saved parts from which a restored space gets its journal, its files and its keys."""

import logging
import os
from dataclasses import dataclass
from pathlib import Path

from calliope.stores.files import exists, is_folder
from replication.errors import SpaceError
from replication.spaces.backups.lost_keys import fitting_keys
from replication.spaces.backups.manifest import SavedSpace, backups_in, read_manifest
from replication.spaces.folder import Folder, checked_path

KEYS_REMEDY = "name their folder with keys (on the command line: --keys), or pass without_keys (--without-keys)"

_log = logging.getLogger("calliope.hub")


@dataclass(frozen=True, slots=True)
class Source:
    """The parts from which a space gets its journal, the application's files, and its keys. None: it gets none.

    With `keeps_journal`, the present journal and the application's files stay in their place.
    """

    journal: Path | None
    files: Path | None
    keys: Path | None
    is_move: bool = False
    keeps_journal: bool = False


class Backup:
    """A backup, with the backups of keys. The constructor and the methods wait for the disk."""

    def __init__(
        self, hub: Folder, folder: str | os.PathLike[str], keys: str | os.PathLike[str] | None, *, without_keys: bool
    ) -> None:
        self._hub, self._folder, self._without_keys = hub, checked_path("backup", folder), without_keys
        self.manifest = read_manifest(self._folder)
        home = None if keys is None else checked_path("keys", keys)
        if home is not None and not is_folder(home):
            raise SpaceError(f"there is no folder {home} with backups of keys; nothing was changed")
        self._keys = [self._folder] if home is None else backups_in(home) or [home]
        self.keys_home = None if home is None else self._keys[0].resolve().parent

    def part(self, space_id: str) -> Path:
        """Return the folder that has the saved journal of a space."""
        return self._folder / "spaces" / space_id

    def key_parts(self, space_id: str) -> dict[str, Path]:
        """Return the folders that have saved keys of a space, by the name of their backup. The newest comes first."""
        return {each.name: found for each in self._keys if is_folder(found := each / "keys" / space_id)}

    def source(self, space: SavedSpace, *, keeps_journal: bool = False) -> Source:
        """Return what a space gets, or raise `SpaceError` if the backup lacks a part that it needs."""
        content, part = space.content, self.part(space.id)
        if content.failure and not keeps_journal:
            raise SpaceError(f"this backup lacks the files of {space.name!r} ({content.failure}); use an earlier one")
        private, needs_files = self.key_parts(space.id), content.has_files and not keeps_journal
        newest, file = next(iter(private.values()), None), self._hub.keys(space.id)
        lacks_keys = not (exists(file) and file.stat().st_size)
        if content.has_keys and (lacks_keys or needs_files) and newest is None and not self._without_keys:
            what = "keys" if lacks_keys else "views and other files"
            raise SpaceError(f"the {what} of {space.name!r} are in the backups of keys: {KEYS_REMEDY}")
        files = (private.get(self.manifest.name, newest) if content.has_keys else part) if needs_files else None
        if self.manifest.name and files not in (None, part, private.get(self.manifest.name)):
            _log.warning("the application's files of %s come from another backup: %s", space.name, files)
        # After a loss, the hub's store and the newest backups can be those of a new store.
        keys = newest and fitting_keys(file, list(private.values()), private.get(self.manifest.name, newest))
        journal = part if content.has_journal and not keeps_journal else None
        return Source(journal, files, keys, keeps_journal=keeps_journal)
