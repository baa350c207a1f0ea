"""A file layer for SQLite that records every call that changes a file, and fails or kills at a chosen call.

It is between the page checksums and the files of the system:

    journal ── page checksums ── faulty file layer ── operating system

Syncs do not pass through SQLite's layers, so it also stands in for that system call.

From its records, `power_cut` can compute what a disk would hold after a power failure at any moment.
"""

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Literal, NamedTuple

import apsw

from calliope.journal import Journal
from calliope.stores.sqlite import Durability, SqliteStore
from calliope.stores.sqlite.files.borrowed import Identity, identity_of
from calliope.stores.sqlite.files.page_checksums import PageChecksums
from calliope.stores.sqlite.files.syncing import sync_descriptor

CallKind = Literal["create", "write", "sync", "failed sync", "truncate", "delete", "acknowledge"]

SECTOR_BYTES = 512
KILLED_STATUS = 77
"""The exit status of a process that a fault killed."""

_layer_numbers = count()


class FileCall(NamedTuple):
    """One call that changes a file, or the moment of an acknowledgement.

    Attributes:
        kind: the kind of call.
        file: the file's name, without its folder.
        offset: the start of a write, or the new size after a truncation.
        data: the written data.
    """

    kind: CallKind
    file: str
    offset: int = 0
    data: bytes = b""


class Fault:
    """A fault at one of the calls, counted from 1 among the calls that `concerns` accepts.

    Args:
        at: the number of the call.
        strike: raises an error or ends the process; it receives a function that performs a part of the call.
        times: the number of consecutive calls that fail.
        concerns: selects the calls that are counted.
    """

    def __init__(
        self,
        at: int,
        strike: Callable[[Callable[[], None]], None],
        times: int = 1,
        concerns: Callable[[FileCall], bool] = lambda _: True,
    ) -> None:
        self._at = at
        self._strike = strike
        self._times = times
        self._concerns = concerns
        self.count = 0

    def meet(self, call: FileCall, carry_out_half: Callable[[], None]) -> None:
        """Count a call, and cause the fault if its turn has come."""
        if self._concerns(call):
            self.count += 1
            if self._at <= self.count < self._at + self._times:
                self._strike(carry_out_half)

    @property
    def struck(self) -> bool:
        """Whether the call was reached."""
        return self.count >= self._at


def kill(_: Callable[[], None]) -> None:
    """End the process before the call is performed, like SIGKILL."""
    os._exit(KILLED_STATUS)


def _torn_at(length: int) -> int:
    """Return how much of a write is performed: about half of it, in complete sectors, as on disks."""
    return length // 2 // SECTOR_BYTES * SECTOR_BYTES


def can_tear(call: FileCall) -> bool:
    """Return whether half of a call changes the file. Otherwise `tear_and_kill` does the same as `kill`."""
    return _torn_at(len(call.data)) > 0


def tear_and_kill(carry_out_half: Callable[[], None]) -> None:
    """End the process after half of the call."""
    carry_out_half()
    os._exit(KILLED_STATUS)


def fail_io(carry_out_half: Callable[[], None]) -> None:
    """Report an input/output error after half of the call."""
    carry_out_half()
    raise apsw.IOError("injected: the disk failed")


def fill_disk(carry_out_half: Callable[[], None]) -> None:
    """Report a full disk after half of the call."""
    carry_out_half()
    raise apsw.FullError("injected: the disk is full")


NO_FAULT = Fault(0, kill, times=0)


class FaultyFileLayer(apsw.VFS):
    """Records calls and causes faults.

    Attributes:
        calls: the calls so far, in order.
        fault: the next fault; it can be replaced at any time.
        vfs: the name of the page checksums above this layer, for opening stores.
    """

    def __init__(self, fault: Fault = NO_FAULT) -> None:
        number = next(_layer_numbers)
        self.calls: list[FileCall] = []
        self.fault = fault
        self.vfs = f"checksums-over-faults-{number}"
        super().__init__(f"faults-{number}", "")
        self._checksums = PageChecksums(self.vfs, f"faults-{number}", self._sync)
        self._names: dict[Identity | None, str] = {}

    def journal(self, path: Path, durability: Durability = "full") -> Journal:
        """Return the journal at a path that uses this layer."""
        return Journal(lambda: SqliteStore.open(path, durability=durability, vfs=self.vfs))

    def acknowledge(self, path: Path) -> None:
        """Record an acknowledgement to a caller, and the contents of the high-water mark at that time."""
        with suppress(FileNotFoundError), open(f"{path}-mark", "rb", buffering=0) as mark:
            self.calls.append(FileCall("write", f"{path.name}-mark", 0, mark.read()))
        self.calls.append(FileCall("acknowledge", path.name))

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        path = name.filename() if isinstance(name, apsw.URIFilename) else name
        if path is not None and not os.path.exists(path):
            self.calls.append(FileCall("create", os.path.basename(path)))
        file = _FaultyFile(self, os.path.basename(path or ""), name, flags)
        if path is not None:
            self._names[identity_of(path)] = os.path.basename(path)
        return file

    def _sync(self, descriptor: int, flags: int) -> None:
        call = FileCall("sync", self._names[identity_of(descriptor)])
        try:
            self.fault.meet(call, lambda: self.calls.append(FileCall("failed sync", call.file)))
        except apsw.Error as error:
            raise OSError(errno.ENOSPC if isinstance(error, apsw.FullError) else errno.EIO, str(error)) from None
        sync_descriptor(descriptor, flags)
        self.calls.append(call)

    def xDelete(self, filename: str, syncdir: bool) -> None:
        call = FileCall("delete", os.path.basename(filename))
        self.fault.meet(call, lambda: None)
        super().xDelete(filename, syncdir)
        self.calls.append(call)


class _FaultyFile(apsw.VFSFile):
    def __init__(
        self, layer: FaultyFileLayer, name: str, path: str | apsw.URIFilename | None, flags: list[int]
    ) -> None:
        super().__init__("", path, flags)
        self._layer = layer
        self._name = name

    def xWrite(self, data: bytes, offset: int) -> None:
        def write(part: bytes) -> None:
            super(_FaultyFile, self).xWrite(part, offset)
            self._layer.calls.append(FileCall("write", self._name, offset, bytes(part)))

        self._layer.fault.meet(
            FileCall("write", self._name, offset, bytes(data)), lambda: write(data[: _torn_at(len(data))])
        )
        write(data)

    def xSync(self, flags: int) -> None:
        raise AssertionError(f"SQLite syncs {self._name} itself, so this test misses the path of a real journal")

    def xTruncate(self, newsize: int) -> None:
        call = FileCall("truncate", self._name, newsize)
        self._layer.fault.meet(call, lambda: None)
        super().xTruncate(newsize)
        self._layer.calls.append(call)
