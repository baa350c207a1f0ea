"""The time at which a file was created. `chown` and `chmod` leave it alone, and no copy of the file has it.

An inode number would not do: a restore that deletes the files first often gets the same numbers again.
"""

import os
import struct
from pathlib import Path

from calliope.runtime.libc import LIBC, new_buffer

_statx = getattr(LIBC, "statx", None)

# From statx(2). The layout is the same on all architectures.
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATUS = struct.Struct("=I76xqI164x")  # the mask of the valid fields; the birth time in seconds and nanoseconds


def birth_ns(path: Path) -> int:
    """Return when a file was created, in nanoseconds since 1970; 0 if it is missing, or if the system does not say."""
    if _statx is None:  # macOS and Windows let a program set that time, so a copy can have it
        return 0
    status = new_buffer(_STATUS.size)
    if _statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, status) != 0:
        return 0
    mask, seconds, nanoseconds = _STATUS.unpack(status.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0
