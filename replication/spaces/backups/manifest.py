"""The stored format of a hub's backup, and of a space that moves. Only its owner may read it.

    hub-backup.json           the manifest: what the registry knows of each space, including secrets and tokens
    spaces/ID/journal.db      with `backup.json` and `journal.db-files`: what `calliope backup` writes
    spaces/ID/files/          the application's files, if the space has no keys
    keys/ID/store/keys.db     the keys of personal data
    keys/ID/files/            the application's files, if the space has keys: views hold personal data in plain text

A backup has its `keys` in a second folder of the same name. Each folder `ID` is a *part*, and has a `part.json` with
checksums. A part never changes, so later backups share its files through hard links.
"""

import hashlib
import os
import re
import shutil
from pathlib import Path
from typing import Annotated

import msgspec

from calliope.copying.manifest import FORMAT_WITH_FILES, new_file
from calliope.stores.files import sync_folder
from replication.errors import SpaceError
from replication.spaces.tables import DeviceRow

MANIFEST, PART, FILES, KEYS = "hub-backup.json", "part.json", "files", "store"

FORMAT = 1

_NUMBERED = re.compile(r"\d{6,}-\d{8}T\d{6}Z")


class Content(msgspec.Struct, frozen=True):
    """Which files a space had, or why they were not saved."""

    has_journal: bool = False
    has_keys: bool = False
    has_files: bool = False
    failure: str = ""


class SavedSpace(msgspec.Struct, frozen=True):
    """A space in a backup. The fields are those of the registry's tables."""

    name: str
    id: Annotated[str, msgspec.Meta(pattern=r"\A\w+\Z")]  # it becomes part of paths
    is_deleted: bool
    token: str | None
    earlier_tokens: str
    bytes_max: int | None
    has_moved: bool
    move_count: int
    restored_at: float | None
    devices: list[DeviceRow]
    settled: list[str]
    seen_at: dict[str, float]
    content: Content


class Manifest(msgspec.Struct, frozen=True):
    """What a folder contains. `name` finds the keys of a backup that was renamed, and is empty for a move.

    `to` names the hub that may take a move; empty: any hub.
    """

    name: str
    spaces: list[SavedSpace]
    format: int = FORMAT
    to: str = ""


class _Format(msgspec.Struct, frozen=True):
    format: int


class _Part(msgspec.Struct, frozen=True):
    stamp: str
    checksums: dict[str, str]


def backups_in(folder: Path) -> list[Path]:
    """Return the complete backups in a folder, the newest first."""
    return sorted((path for path in folder.glob("*") if _NUMBERED.fullmatch(path.name)), key=number_of, reverse=True)


def number_of(backup: Path) -> int:
    """Return the number that orders backups. Their times cannot, because a clock can go back."""
    return int(backup.name.partition("-")[0])


def read_manifest(folder: Path) -> Manifest:
    """Return the manifest in a folder, or raise `SpaceError`."""
    try:
        stored = (folder / MANIFEST).read_bytes()
        if (found := msgspec.json.decode(stored, type=_Format).format) not in (FORMAT, FORMAT_WITH_FILES):
            raise SpaceError(f"{folder} has the format {found}, but this release reads only 1 and 2")
        return msgspec.json.decode(stored, type=Manifest)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:
        advice = "".join(f"; name one of the backups in it, such as {newest}" for newest in backups_in(folder)[:1])
        raise SpaceError(f"{folder} has no valid {MANIFEST}, so nothing was changed{advice}") from None


def write_json(file: Path, value: object) -> None:
    """Write a new file durably."""
    with new_file(file).open("wb") as opened:
        opened.write(msgspec.json.encode(value))
        opened.flush()
        os.fsync(opened.fileno())


def seal(part: Path, stamp: str) -> None:
    """Complete a part whose files are durable. The stamp describes its source; an empty one matches no other."""
    checksums = {file.relative_to(part).as_posix(): _checksum(file) for file in part.rglob("*") if file.is_file()}
    write_json(part / PART, _Part(stamp, checksums))
    sync_folders(part)


def check(part: Path) -> None:
    """Raise `SpaceError` unless a part has all its files unchanged."""
    try:
        for name, checksum in _read_part(part).checksums.items():
            if _checksum(part / name) != checksum:
                raise SpaceError(f"{part / name} does not match its checksum; copy it again, or use another backup")
    except (FileNotFoundError, msgspec.DecodeError) as error:
        raise SpaceError(f"{part} is incomplete ({error}); copy it again, or use another backup") from None


def share(earlier: Path, part: Path, stamp: str) -> bool:
    """Make a part out of links to an earlier one. Return False if that is outdated or damaged, or cannot be linked."""
    try:
        if not stamp or _read_part(earlier).stamp != stamp:
            return False
        check(earlier)
        shutil.copytree(earlier, part, copy_function=os.link)
        sync_folders(part)
    except OSError, SpaceError, msgspec.DecodeError:
        shutil.rmtree(part, ignore_errors=True)
        return False
    return True


def sync_folders(top: Path) -> None:
    """Make all names below a folder durable."""
    for folder, _, _ in os.walk(top):
        sync_folder(Path(folder))


def _read_part(part: Path) -> _Part:
    return msgspec.json.decode((part / PART).read_bytes(), type=_Part)


def _checksum(file: Path) -> str:
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()
