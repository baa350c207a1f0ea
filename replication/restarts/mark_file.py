"""`MarkFile`: keeps the mark of a node while the node is stopped, so that the mark survives a restart of the machine.

Only the user knows a place that no backup and no disk image includes, so the user must name the file.

The file contains `HEADER` and one line: `RUNNING` while a node uses it, and the mark after a clean stop. So commits do
not wait for it. A seal may follow the mark (`restores.py`).

A file that is lost or torn costs one new log and nothing else.
"""

import os
import sys
from pathlib import Path

from calliope.stores.files import open_beside, read_at, write_at
from replication.restarts.node_lock import try_lock

HEADER = b"calliope mark 2\n"
RUNNING = "running"

_ANY_HEADER = b"calliope mark "
_FILE_BYTES = 80


class MarkFile:
    """An open mark file. Its methods wait for the disk.

    Args:
        path: the file. It is created if it is missing; its folder must exist.

    Attributes:
        is_ours: False if another node uses the file. It must then be neither read nor written.
        place: identifies the file while the machine runs.

    Raises:
        OSError: the file cannot be opened or created.
        FileExistsError: the file contains something else. It was not changed.
    """

    def __init__(self, path: Path) -> None:
        self._descriptor = open_beside(path, path)
        try:
            status = os.fstat(self._descriptor)
            self.place = f"{status.st_dev} {status.st_ino}"
            self.is_ours = try_lock(self._descriptor)
            self._content = read_at(self._descriptor, _FILE_BYTES + 1, 0) if self.is_ours else b""
            is_blank = not any(self._content)  # a power cut can leave zeros in a new file
            if len(self._content) > _FILE_BYTES or not (is_blank or self._content.startswith(_ANY_HEADER)):
                raise FileExistsError(
                    f"mark_file must be a new file or a node's mark, but {path} contains something else"
                )
        except OSError:
            self.close()
            raise

    def said(self, line: str) -> bool:
        """Return whether the file contained this mark, or `RUNNING`, when it was opened."""
        return self._content == _content_of(f"{line} {self.seal}")

    @property
    def seal(self) -> str:
        """The seal that the file contained when it was opened; empty if it had none."""
        return self._content.removeprefix(HEADER).partition(b" ")[2].strip().decode("ascii", "replace")

    @property
    def has_mark(self) -> bool:
        """Whether the file contained the mark of a clean stop when it was opened."""
        return self._content.startswith(HEADER) and not self.said(RUNNING)

    def write(self, line: str) -> None:
        """Store a mark, or `RUNNING`, durably.

        Raises:
            OSError: the file may have its earlier content.
        """
        write_at(self._descriptor, _content_of(line), 0)
        _flush(self._descriptor)

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)


def _content_of(line: str) -> bytes:
    return (HEADER + line.encode()).ljust(_FILE_BYTES - 1) + b"\n"


if sys.platform == "darwin":
    from fcntl import F_FULLFSYNC, fcntl

    def _flush(descriptor: int) -> None:
        fcntl(descriptor, F_FULLFSYNC)  # on macOS, fsync leaves the data in the cache of the drive
else:
    _flush = os.fsync
