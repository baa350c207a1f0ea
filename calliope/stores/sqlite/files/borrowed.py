"""`Borrowed`: reads a file through a descriptor that SQLite has open in this process.

A descriptor of our own would not do: closing it releases all locks that the process holds on the file.
"""

import os
import struct
import sys
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from importlib import import_module
from typing import Any

from calliope.runtime.recent import Recent

fcntl: Any = None
with suppress(ImportError):
    fcntl = import_module("fcntl")

Identity = tuple[int, int]
"""The device and the inode of a file. No other file can get them while it is open."""

DESCRIPTORS_MAX = 1024
"""For how many paths the last descriptor is remembered. It saves a search for each new connection."""

_IS_LINUX = sys.platform == "linux"
_LISTING = "/dev/fd"
_LOCK = struct.Struct("hhqqi4x")  # `struct flock` on Linux

_last: Recent[str, int] = Recent(DESCRIPTORS_MAX)
_likely: deque[int] = deque(maxlen=4096)  # most numbers repeat, and each is tried once


class Borrowed:
    """A file that this process may have open. Any thread may read it.

    Args:
        path: the path that the file has, or had.
        identity: the file.
        is_writable: whether to take only a descriptor that can write. Some file systems sync through no other.
    """

    def __init__(self, path: str, identity: Identity, *, is_writable: bool = False) -> None:
        self.path = path
        self.identity = identity
        self._is_writable = is_writable
        self._descriptor = _last.get(path, -1)

    def start(self, count: int) -> tuple[bytes, int] | None:
        """Return the first bytes and the size of the file; None if no descriptor of it is found."""
        found = None if self._descriptor < 0 else self._read(self._descriptor, count)
        if found is None:
            for descriptor in _candidates():
                if self._size(descriptor) is not None and (found := self._read(descriptor, count)):
                    self._descriptor = _last[self.path] = descriptor
                    break
        return found

    @property
    def descriptor(self) -> int | None:
        """A descriptor of the file; None if none is found. Its owner may close it at any time."""
        return None if self.start(0) is None else self._descriptor

    @property
    def is_surely_closed(self) -> bool:
        """Whether this process does not have the file open. False if the system does not list descriptors."""
        return self.start(0) is None and max(_descriptors(), default=0) > 2  # FreeBSD may list only the first three

    def is_locked_elsewhere(self, offset: int) -> bool:
        """Return whether another process has locked a byte for writing. Only Linux is asked."""
        if not _IS_LINUX or fcntl is None or self.start(0) is None:
            return False
        with suppress(OSError):
            asked = _LOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, offset, 1, 0)
            return bool(_LOCK.unpack(fcntl.fcntl(self._descriptor, fcntl.F_GETLK, asked))[0] == fcntl.F_WRLCK)
        return False

    def part(self, offset: int, count: int) -> bytes | None:
        """Return some bytes of the file; None if no descriptor of it is found."""
        found = self.start(0) and self._read(self._descriptor, count, offset)
        return found[0] if found else None

    def _read(self, descriptor: int, count: int, offset: int = 0) -> tuple[bytes, int] | None:
        try:
            if self._is_writable and not (fcntl and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_RDWR):
                return None
            data = os.pread(descriptor, count, offset)  # type: ignore[attr-defined, unused-ignore]
        except OSError:
            return None
        size = self._size(descriptor)  # afterwards, because another file may have got the number
        return None if size is None else (data, size)

    def _size(self, descriptor: int) -> int | None:
        try:
            status = os.fstat(descriptor)
        except OSError:
            return None
        return status.st_size if (status.st_dev, status.st_ino) == self.identity else None


class Pin:
    """Keeps the inode of a file from going to another one, which Linux does at once. It affects no lock."""

    def __init__(self, path: str) -> None:
        with suppress(OSError, AttributeError):
            weakref.finalize(self, os.close, os.open(path, os.O_PATH))  # type: ignore[attr-defined, unused-ignore]


def identity_of(path: str | int) -> Identity | None:
    """Return which file is at a path, or has a descriptor; None if there is none."""
    try:
        status = os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    return status.st_dev, status.st_ino


def holds_deleted(path: str) -> bool:
    """Return whether this process has a file open that was deleted from a path. Only Linux says so."""
    for descriptor in _descriptors():
        with suppress(OSError):
            if os.readlink(f"{_LISTING}/{descriptor}") == f"{path} (deleted)":
                return True
    return False


def expect_descriptors() -> None:
    """Note the lowest free descriptors, which the next files get. A search of all costs a hub more than the opening."""
    with suppress(OSError), ExitStack() as stack:
        for _ in range(12 if hasattr(os, "pread") else 0):
            stack.callback(os.close, descriptor := os.open(os.devnull, os.O_RDONLY))
            _likely.appendleft(descriptor)


def _candidates() -> Iterator[int]:
    yield from dict.fromkeys(_likely.copy())
    yield from reversed(_descriptors())


def _descriptors() -> list[int]:
    with suppress(OSError):
        return list(map(int, os.listdir(_LISTING))) if hasattr(os, "pread") else []
    return []
