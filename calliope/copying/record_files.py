"""The files of a node's records, as backups see them. "Stored formats" in the manual describes their folder.

A file never changes, and its name has its checksum. So backups can share it, and a restore only adds files: peers bring
later records back, but may have evicted their files. The plain functions wait for the disk.
"""

import hashlib
import os
import re
import secrets
import shutil
from contextlib import suppress
from pathlib import Path

import anyio

from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.stores.files import sync_folder
from calliope.stores.opening import path_of
from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import ReplicaStore

ID = r"file-sha256-(?:0|[1-9][0-9]{0,14})-[0-9a-f]{64}"
"""The size comes first: in stored bytes, the byte after an id can be a digit."""

is_id = re.compile(ID).fullmatch

ENDING = "-files"
"""After the name of a journal."""

FOLDER_FACT = "files_folder"
"""The absolute path that a node got as `files`. No node opens it unasked: a copy of the journal has the fact too."""


def is_whole(path: Path, file_id: str) -> bool:
    """Return whether a path has the bytes that an id names."""
    try:
        with path.open("rb") as opened:
            digest = hashlib.file_digest(opened, "sha256")
            return file_id.endswith(f"-{opened.tell()}-{digest.hexdigest()}")
    except FileNotFoundError:
        return False


def beside(journal: Path) -> Path:
    """Return the default folder for the files of a journal."""
    return Path(f"{journal.resolve()}{ENDING}")


def files_in(folder: Path) -> list[Path]:
    """Return the complete files in a folder, which may be missing."""
    try:
        return sorted(path for path in folder.iterdir() if is_id(path.name))
    except (FileNotFoundError, NotADirectoryError):
        return []


async def note_folder(store: ReplicaStore, facts: dict[str, bytes], folder: Path | None) -> None:
    """Store the folder that a node was given. A start without one, as by a command, keeps a folder that exists."""
    noted = facts.get(FOLDER_FACT)
    if folder is not None:
        if noted != bytes(folder):
            await store.remember(FOLDER_FACT, bytes(folder))
    elif noted is not None and not await anyio.Path(os.fsdecode(noted)).exists():
        await store.remember(FOLDER_FACT, None)


async def noted_folder(store: EventStore) -> Path | None:
    """Return the folder that the node of a journal was given, if any."""
    noted = (await store.remembered()).get(FOLDER_FACT) if isinstance(store, ReplicaStore) else None
    return None if noted is None else Path(os.fsdecode(noted))


def folders_of(journal: str | os.PathLike[str], given: Path | None, remedy: str) -> list[Path]:
    """Return the folders that can have files of a journal. Raise `CopyRefusedError` if the given one is missing."""
    if given is not None and not given.is_dir():
        raise CopyRefusedError(
            f"the files of the journal's records are in {given}, but that is no folder here: {remedy}"
        )
    path = path_of(journal)
    return list(filter(None, {given, path and beside(path)}))


def add_files(source: Path, target: Path, shared: Path | None = None) -> None:
    """Add the files of a folder to another, checked and durably, with their unsent marks. It needs a worker thread.

    A file that is whole in the folder `shared` becomes a hard link to that. A damaged file raises `CopyError`.
    """
    if not (files := files_in(source)):
        return
    with suppress(FileNotFoundError):
        if (found := (source / "format").read_text(errors="replace").strip()) not in ("", "1"):
            raise CopyRefusedError(f"{source} has the format {found:.20}, but this release reads only 1")
    target.mkdir(0o700, parents=True, exist_ok=True)
    sync_folder(target.parent)
    for file in files:
        anyio.from_thread.check_cancelled()
        if not is_whole(target / file.name, file.name) and not (shared and _linked(shared / file.name, target)):
            _copy(file, target)
    for mark in source.glob("*.unsent"):
        (target / mark.name).touch()
    sync_folder(target)


def _linked(file: Path, target: Path) -> bool:
    with suppress(OSError):  # another disk, or one without links
        if is_whole(file, file.name):
            os.link(file, target / file.name)
            return True
    return False


def _copy(file: Path, target: Path) -> None:
    temporary = target / f"adding.{secrets.token_hex(8)}"  # after a kill, the node deletes it
    try:
        with shutil.copyfile(file, temporary).open("rb+") as written:
            os.fsync(written.fileno())
        if not is_whole(temporary, file.name):
            raise CopyError(
                f"{file} is damaged: replace it with a copy from another member or backup. In the folder of a node or"
                " hub, you can also delete it"
            )
        shutil.copymode(file, temporary)
        temporary.replace(target / file.name)
    except FileNotFoundError:
        if file.exists():  # otherwise the node has just evicted or collected it
            raise
    finally:
        temporary.unlink(missing_ok=True)
