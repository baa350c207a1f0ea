"""Makes sure that only one node uses a journal.

Two nodes would write different entries with the same numbers to one log. A lock of the operating system protects a
file, and a lease from the server protects a journal on a server.
"""

import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from calliope import JournalBusyError
from calliope.runtime.forks import keep_from_children
from calliope.runtime.waking import wait_forever
from calliope.stores.files import open_beside, open_to_read
from calliope.stores.protocol import EventStore
from calliope.stores.replica_store import SharedReplicaStore
from calliope.stores.sqlite import SqliteStore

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


def file_of(store: EventStore) -> Path | None:
    """Return the file in which a store keeps its journal, or None."""
    return store.path if isinstance(store, SqliteStore) else None


def place_of(store: EventStore) -> str:
    """Return a text that identifies a journal on this machine. A copy in another file or on another server differs."""
    if isinstance(store, SqliteStore):
        status = store.path.stat()
        return f"{status.st_dev} {status.st_ino}"
    address = getattr(store, "address", None)  # the stores of servers are optional imports
    return " ".join([getattr(address, "shown", ""), getattr(address, "schema", "")])


@asynccontextmanager
async def held_by_server(store: EventStore) -> AsyncIterator[Callable[[], Coroutine[Any, Any, None]]]:
    """Reserve a journal on a server for this node.

    The block receives a function that waits, and raises an error when another node has taken over the journal, or
    when the server has lost commits of its log.

    Args:
        store: the store of the journal. For a store that is not on a server, nothing is reserved, and the function only
            waits.

    Raises:
        JournalBusyError: another node uses the journal.
    """
    if isinstance(store, SharedReplicaStore):
        async with store.held() as watch:
            yield watch
    else:
        yield wait_forever
