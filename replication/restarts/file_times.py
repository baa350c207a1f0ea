"""The time of a file that a copy changes, but `chown` and `chmod` do not.

A copy can keep the modification time, but gets a new birth time. So the later of the two serves. Where the birth time
is unknown or can be set, the time of the last status change replaces it, and a new owner or mode looks like a copy.
"""

import os
import struct
import sys
from contextlib import suppress
from pathlib import Path

_statx = None
with suppress(ImportError, OSError, AttributeError):  # Python can lack `ctypes`, and an old C library `statx`
    import ctypes

    if sys.platform == "linux":
        _statx = ctypes.CDLL(None).statx

_AT_FDCWD, _STATX_BTIME = -100, 0x800

_STATX = struct.Struct("=I76xqI164x")
"""`stx_mask` and `stx_btime` in `struct statx`, which is the same on all architectures."""


def written_ns(file: Path) -> int:
    """Return when a file was last written, touched or copied, in nanoseconds since 1970."""
    status = file.stat()
    return max(status.st_mtime_ns, born) if (born := _born_ns(file)) else status.st_ctime_ns


def was_written_at(file: Path, time_ns: int) -> bool:
    """Return whether a file still has a time from `written_ns`, or the status time that release 0.4.0 has stored."""
    return time_ns in (written_ns(file), file.stat().st_ctime_ns)


def _born_ns(file: Path) -> int:
    if _statx is None:
        return 0
    result = ctypes.create_string_buffer(_STATX.size)
    has_failed = _statx(_AT_FDCWD, os.fsencode(file), 0, _STATX_BTIME, result)
    mask, seconds, nanoseconds = _STATX.unpack(result.raw)
    return 0 if has_failed or not mask & _STATX_BTIME else int(seconds * 10**9 + nanoseconds)
