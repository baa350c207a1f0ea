"""`Emptying`: notices that an open database was cut to nothing, as `cp` does before it writes. Only Linux shows this.

SQLite never does that to a file that has a commit. Afterwards the content cannot show it: an older copy looks like
the result of a checkpoint that we missed. But when Linux truncates a file, it discards what processes have written to
their private mappings of it. So we map the first page privately, and change one byte there.

Only system calls read and write that byte: touching the page of an empty file would end the process. The module `mmap`
would not do, because it closes a copy of the descriptor, which releases SQLite's locks.
"""

import os
import sys
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from calliope.runtime.libc import LIBC, byte_at, has_failed
from calliope.stores.sqlite.files.borrowed import Borrowed, Identity, Pin

_READ_AND_WRITE = 0x3
_PRIVATE = 0x2
_SIGN = b"!"  # a database begins with "S"

_shared: weakref.WeakValueDictionary[tuple[Identity, Identity], Emptying] = weakref.WeakValueDictionary()


class Emptying:
    """Watches a database. Any thread may ask it."""

    def __init__(self, address: int, log: Borrowed | None) -> None:
        weakref.finalize(self, LIBC.munmap, address, 1).atexit = False
        self._byte = byte_at(address)
        self._pin = log and Pin(log.path)  # a later log must not get its identity

    def has_happened(self) -> bool:
        """Return whether the database was emptied since this watch began."""
        with suppress(OSError), _pipe() as (reading, writing):  # without descriptors to spare, nothing is known
            try:
                os.write(writing, self._byte)
            except OSError:  # it is still empty
                return True
            return os.read(reading, 1) != _SIGN
        return False

    def sign(self) -> bool:
        """Change the byte; return whether that worked."""
        with suppress(OSError), _pipe() as (reading, writing):
            os.write(writing, _SIGN)
            return sys.platform == "linux" and os.readv(reading, [self._byte]) == 1
        return False


def emptying_of(database: Borrowed, log: Borrowed | None = None) -> Emptying | None:
    """Return the watch of a database that this process has open; None if the system offers none.

    The connections that use one log share a watch. Without a log, each call begins a new one.
    """
    key = None if log is None else (database.identity, log.identity)
    if key is not None and (known := _shared.get(key)) is not None:
        return known
    if LIBC is None or (descriptor := database.descriptor) is None:
        return None
    if database.part(0, 1) == b"\0":  # it has no commit yet, so a rollback empties it
        return None
    address = LIBC.mmap(None, 1, _READ_AND_WRITE, _PRIVATE, descriptor, 0)
    if has_failed(address):
        return None
    watch = Emptying(address, log)
    if database.descriptor != descriptor or not watch.sign():
        return None
    return watch if key is None else _shared.setdefault(key, watch)


@contextmanager
def _pipe() -> Iterator[tuple[int, int]]:
    reading, writing = os.pipe()
    try:
        yield reading, writing
    finally:
        os.close(reading)
        os.close(writing)
