"""The files of a node's records, as backups see them. "Stored formats" in the manual describes their folder.

A file never changes, and its name has its checksum. So backups can share it, and a restore only adds files: peers bring
later records back, but may have evicted their files. The functions wait for the disk.
"""

import os
import secrets
import shutil
from contextlib import suppress
from pathlib import Path

import anyio

from calliope.copying.errors import CopyError, CopyRefusedError
from calliope.stores.files import PRIVATE_MODE, is_folder, sync_folder
from calliope.stores.opening import path_of
from calliope.stores.replica.record_files import KEEPERS, beside, files_in, is_whole


def folders_of(journal: str | os.PathLike[str], given: Path | None, remedy: str) -> list[Path]:
    """Return the folders that can have files of a journal. Raise `CopyRefusedError` if the given one is missing."""
    if given is not None and not is_folder(given):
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
        (target / mark.name).touch(PRIVATE_MODE)
    if (source / KEEPERS).exists() and not (target / KEEPERS).exists():
        (target / KEEPERS).touch(PRIVATE_MODE)
        with shutil.copyfile(source / KEEPERS, target / KEEPERS).open("rb+") as written:
            os.fsync(written.fileno())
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
        temporary.touch(PRIVATE_MODE)  # the folder may have existed, and be open to other users
        with shutil.copyfile(file, temporary).open("rb+") as written:
            os.fsync(written.fileno())
        if not is_whole(temporary, file.name):
            raise CopyError(
                f"{file} is damaged: replace it with a copy from another member or backup. In the folder of a node or"
                " hub, you can also delete it"
            )
        with suppress(OSError):  # a share, such as one of SMB, can have fixed modes
            shutil.copymode(file, temporary)
        temporary.replace(target / file.name)
    except FileNotFoundError:
        if file.exists():  # otherwise the node has just evicted or collected it
            raise
    finally:
        temporary.unlink(missing_ok=True)
