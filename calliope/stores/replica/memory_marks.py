"""Marks in memory. A *mark* says that no journal anywhere holds an entry of a log beyond a number.

A mark is an empty object of POSIX shared memory (https://man7.org/linux/man-pages/man7/shm_overview.7.html), and its
name is a digest of what it says. So it survives the end of a process, but not a restart of the machine, and no backup
contains it. A writer *takes* the mark before it writes the next entry. Taking deletes the name, so of several processes
only one succeeds, and none needs a lock.

Linux and macOS use the same two calls. A system without them, such as Windows, never has a mark in memory.
"""

import os
from hashlib import blake2b
from importlib import import_module
from importlib.util import find_spec

PREFIX = "/calliope-"
DIGEST_BYTES = 10
"""macOS allows 31 characters in a name."""

# `multiprocessing.shared_memory` wraps this module, but refuses empty objects and deletes them when the process ends.
_system = import_module("_posixshmem") if find_spec("_posixshmem") else None


def mark_of(place: str, log_id: str, number: int) -> str:
    """Return the mark for the last entry of a log. It counts only for a writer that names the same place."""
    return blake2b(f"{place}\0{log_id}\0{number}".encode(), digest_size=DIGEST_BYTES).hexdigest()


def put(mark: str) -> bool:
    """Put a mark into memory; return whether that was possible. A missing mark only costs a new log."""
    if _system is None:
        return False
    try:
        os.close(_system.shm_open(PREFIX + mark, os.O_CREAT | os.O_RDWR, 0o600))
    except OSError:
        return False
    return True


def take(mark: str) -> bool:
    """Take a mark out of memory; return whether it was there.

    Raises:
        OSError: the mark may still be there.
    """
    if _system is None:
        return False
    try:
        _system.shm_unlink(PREFIX + mark)
    except FileNotFoundError:
        return False
    return True


def claim(mark: str) -> bool:
    """Take a mark that an earlier process may have left; return False if it is missing or belongs to another user."""
    try:
        return take(mark)
    except OSError:
        return False
