"""The *run file* tells a new owner or mode of a journal's files from a copy. Both change their status times.

Each start and each stop of a node creates this empty file anew, and the journal remembers its *identity*. `chown` and
`chmod` leave all parts of that identity alone, and each way to put a backup into place changes one:

    the run file's birth time        a copy into a new folder; `tar`, which deletes each file first
    "+" for its reserved block       `cp` over the files of the same run, which truncates each file and frees the block
    the birth times of the journal   `rsync` over the files of the same run, which replaces only those that differ
    and of its high-water mark

An identity reads "b" and the first time, "+" if there is a block, and the other two times after spaces. A part that the
file system does not provide is 0 or left out, and is not compared.
"""

import os
from contextlib import suppress
from pathlib import Path

from calliope.runtime.libc import FALLOCATE
from calliope.stores.files import open_beside
from replication.restarts.birth_times import birth_ns

_KEEP_SIZE = 1  # from fallocate(2)
_BLOCK_BYTES = 4096


def renew_run_file(lock: Path) -> bytes:
    """Create the run file beside a node's lock file anew, and return its identity; empty if it has none."""
    path = _run_file_of(lock)
    try:
        path.unlink(missing_ok=True)
        if not birth_ns(lock):
            return b""
        descriptor = open_beside(path, lock)
    except OSError:  # another user owns the folder, or the disk is full
        return b""
    if FALLOCATE is not None:
        # Content would not do, because `cp` writes the same content again. `_has_block` shows whether this has worked.
        FALLOCATE(descriptor, _KEEP_SIZE, 0, _BLOCK_BYTES)
    os.close(descriptor)
    return b"b%d%s %d %d" % (birth_ns(path), b"+" if _has_block(path) else b"", *_births_beside(lock))


def has_run_file(lock: Path) -> bool:
    """Return whether there is a run file with a birth time."""
    return birth_ns(_run_file_of(lock)) != 0


def is_same_run_file(identity: bytes, lock: Path) -> bool:
    """Return whether the run file is the one of an identity, and was not overwritten."""
    own, path = identity.partition(b" ")[0], _run_file_of(lock)
    return own.removesuffix(b"+") == b"b%d" % birth_ns(path) and (not own.endswith(b"+") or _has_block(path))


def is_journal_replaced(identity: bytes, lock: Path) -> bool:
    """Return whether another file has taken the place of the journal or of its high-water mark."""
    known = map(int, identity.split()[1:])
    return any(then and now and then != now for then, now in zip(known, _births_beside(lock), strict=False))


def _births_beside(lock: Path) -> tuple[int, int]:
    journal = str(lock).removesuffix("-node")
    return birth_ns(Path(journal)), birth_ns(Path(f"{journal}-mark"))


def _has_block(path: Path) -> bool:
    with suppress(OSError):
        return getattr(path.stat(), "st_blocks", 0) > 0
    return False


def _run_file_of(lock: Path) -> Path:
    return lock.with_name(f"{lock.name}-run")
