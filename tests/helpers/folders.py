"""Temporary folders for tests in which a disk would only cost time."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

SHARED_MEMORY = "/dev/shm"

FREE_BYTES_MIN = 1024**3
"""Containers often have only 64 MiB of shared memory, which is too little."""


def folder_in_memory() -> TemporaryDirectory[str]:
    """Return a new folder in memory, or on disk where the system has no file system in memory."""
    has_room = os.access(SHARED_MEMORY, os.W_OK) and shutil.disk_usage(SHARED_MEMORY).free > FREE_BYTES_MIN
    return TemporaryDirectory(prefix="calliope-", dir=SHARED_MEMORY if has_room else None)


@contextmanager
def temporary_files_in_memory() -> Iterator[None]:
    """Put the temporary folders that a block creates, such as those of servers, into `folder_in_memory`."""
    before = tempfile.tempdir
    with folder_in_memory() as folder:
        Path(folder).chmod(0o711)  # PostgreSQL runs as another user
        tempfile.tempdir = folder
        try:
            yield
        finally:
            tempfile.tempdir = before
