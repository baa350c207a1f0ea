"""Makes sure that only one node uses a journal.

Two nodes would write different entries with the same numbers to one log. A lock of the operating system protects a
file, and a lease from the server protects a journal on a server (`Store.held`).
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from calliope import JournalBusyError
from calliope.runtime.forks import keep_from_children
from calliope.stores.files import open_beside, open_to_read

try:
    from fcntl import LOCK_EX, LOCK_NB, flock  # type: ignore[attr-defined, unused-ignore]

    def _lock(descriptor: int) -> None:
        flock(descriptor, LOCK_EX | LOCK_NB)
except ImportError:  # Windows
    import msvcrt

    def _lock(descriptor: int) -> None:
        msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)  # type: ignore[attr-defined, unused-ignore]


def try_lock(descriptor: int) -> bool:
    """Lock an open file until it is closed; return False if it is locked already."""
    try:
        _lock(descriptor)
    except OSError:
        return False
    keep_from_children(descriptor)
    return True


@contextmanager
def held(journal: Path | None) -> Iterator[None]:
    """Lock a journal file for this node. The operating system releases the lock when the process ends, however it ends.

    Other processes can still read the journal, and write events to it.

    Args:
        journal: the file; None: the journal is not in a file.

    Raises:
        JournalBusyError: another node uses the journal.
    """
    if journal is None:
        yield
        return
    path = lock_file_of(journal)
    try:
        descriptor = open_beside(path, Path(os.path.realpath(journal)))
    except PermissionError:  # another user made the lock file; reading it is enough to lock it
        descriptor = open_to_read(str(path))
    try:
        if not try_lock(descriptor):
            raise JournalBusyError(f"another node runs on {journal}: it holds {path}")
        yield
    finally:
        os.close(descriptor)


def lock_file_of(journal: Path) -> Path:
    """Return the file that the node of a journal locks. It is the same for every name of the journal."""
    return Path(f"{os.path.realpath(journal)}-node")
