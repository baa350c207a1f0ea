"""Where the files of a node's records are, and their names. Nodes and backups share this; plain functions block."""

import hashlib
import os
import re
from pathlib import Path

from calliope.runtime.threads import run_in_thread
from calliope.stores.replica_store import ReplicaStore

ID = r"file-sha256-(?:0|[1-9][0-9]{0,14})-[0-9a-f]{64}"
"""The size comes first: in stored bytes, the byte after an id can be a digit."""

is_id = re.compile(ID).fullmatch

ENDING = "-files"
"""After the name of a journal."""

KEEPERS = "keepers.json"
"""Names the members that have confirmed files. When one is removed, the files count as unsent again."""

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
    except FileNotFoundError, NotADirectoryError:
        return []


async def note_folder(store: ReplicaStore, facts: dict[str, bytes], folder: Path | None) -> None:
    """Store the folder that a node was given. A start without one, as by a command, keeps a folder that exists."""
    noted = facts.get(FOLDER_FACT)
    if folder is not None:
        if noted != bytes(folder):
            await store.remember(FOLDER_FACT, bytes(folder))
    elif noted is not None and not await run_in_thread(os.path.exists, noted):
        await store.remember(FOLDER_FACT, None)


async def noted_folder(store: ReplicaStore) -> Path | None:
    """Return the folder that the node of a journal was given, if any."""
    noted = (await store.remembered()).get(FOLDER_FACT)
    return None if noted is None else Path(os.fsdecode(noted))
