"""`LogWatch`: compares an open SQLite file and its write-ahead log with the index of that log.

Every connection notes its commits and checkpoints in the index (https://sqlite.org/walformat.html). Programs such as
`cp` and `truncate` do not. So a change of the files that the index does not explain was not made by SQLite.
A connection that has missed a checkpoint cannot explain anything, so it relies on `emptying.py` and on times.
"""

import logging
import os
import struct
from contextlib import suppress
from typing import NamedTuple
from zlib import crc32

from calliope.stores.sqlite.files.borrowed import Borrowed
from calliope.stores.sqlite.files.emptying import Emptying, emptying_of
from calliope.stores.sqlite.files.write_ahead_log import FRAME_HEADER_BYTES, HEADER_BYTES

COMPARED_BYTES = 256 * 1024
"""How much of the beginning of a database shows, together with its size, that it has another content."""

_INDEX = struct.Struct("=8xI2xHI12x8s8x48xI28xI")
_COPY_BYTES = 48
_FRAME = struct.Struct(">II")
_WRITE_LOCK = 120
_DOUBT = (
    "%s was written or touched by another program while it was open. If a backup was copied over it, it may be a mix of"
    " both contents: stop all programs that use it, move it to another folder with its -wal and -shm files, and copy"
    " the backup again"
)

_logger = logging.getLogger(__name__)


class Index(NamedTuple):
    """The header of the index.

    Attributes:
        commits: counts the transactions.
        page_bytes: the size of a page; 1 stands for 65,536.
        frames: how many frames of the log are committed.
        salts: change when the log restarts.
        moved: how many frames checkpoints have moved into the database.
        moving: the same, including a checkpoint that is running.
    """

    commits: int
    page_bytes: int
    frames: int
    salts: bytes
    moved: int
    moving: int

    @property
    def frame_bytes(self) -> int:
        """The size of a frame with its header."""
        return FRAME_HEADER_BYTES + (65_536 if self.page_bytes == 1 else self.page_bytes)

    def rules_out_checkpoint_since(self, earlier: Index) -> bool:
        """Return whether SQLite has certainly not written to the database file in between."""
        if earlier.moved != earlier.moving:
            return False
        if self.salts == earlier.salts:
            return self.moving == earlier.moving
        # The log has restarted. Nothing waited in it, and the only commit since is still there.
        is_next = self.commits == earlier.commits + 1
        return is_next and earlier.moved == earlier.frames and self.frames > 0 and self.moving == 0


class LogWatch:
    """The three files of a connection. Where descriptors cannot be borrowed, it notices nothing."""

    def __init__(self, database: Borrowed, log: Borrowed, index: Borrowed) -> None:
        self._database, self._log, self._index = database, log, index
        self._is_blind = False
        self.emptying: Emptying | None = None
        self._parsed: tuple[bytes, Index | None] = b"", None
        self._last: tuple[Index | None, tuple[int, int] | None] = None, None

    def index(self) -> Index | None:
        """Return the header of the index; None if it cannot be read, or a connection is just writing it."""
        found = None if self._is_blind else self._index.start(_INDEX.size)
        if found is None:
            self._is_blind = True  # each attempt would search all descriptors
            return None
        data, parsed = found[0], self._parsed
        if data != parsed[0]:
            is_whole = len(data) == _INDEX.size and data[:_COPY_BYTES] == data[_COPY_BYTES : 2 * _COPY_BYTES]
            parsed = self._parsed = data, Index._make(_INDEX.unpack(data)) if is_whole else None
        return parsed[1]

    @property
    def has_other_writer(self) -> bool:
        """Whether another process is known to hold the lock for writing."""
        return self._index.is_locked_elsewhere(_WRITE_LOCK)

    def is_log_cut(self, index: Index | None) -> bool:
        """Return whether the log lacks frames that the index had just before."""
        if index is None or not index.frames or (found := self._log.start(HEADER_BYTES)) is None:
            return False
        header, size = found
        # A commit to an emptied log gives it the old size again, but no header.
        if size >= HEADER_BYTES + index.frames * index.frame_bytes and header[16:24] == index.salts:
            return False
        later = self.index()
        return later is not None and later.salts == index.salts  # otherwise SQLite has restarted the log meanwhile

    def is_overwritten(self, index: Index | None, *, was_written: bool) -> bool:
        """Return whether the database has another content than at the last call, which no checkpoint explains.

        Args:
            index: the index just before the caller looked at the file.
            was_written: whether the size or the time of the file have changed since the last call.
        """
        earlier, known = self._last
        content = known
        # A checkpoint can leave the size and the coarse time of the file as they were.
        if was_written or not (earlier and index) or (earlier.salts, earlier.moved) != (index.salts, index.moved):
            found = None if self._is_blind else self._database.start(COMPARED_BYTES)
            content = None if found is None else (crc32(found[0]), found[1])
            self.emptying = self.emptying or (found and emptying_of(self._database, self._log))
            if self.emptying and self.emptying.has_happened():
                return True
            if earlier and known and content not in (known, None):
                later = self.index()
                if later is not None and later.rules_out_checkpoint_since(earlier):
                    return True
                if index and self.is_newer_than_log(index):
                    _logger.warning(_DOUBT, self._database.path)
            if index and content and self._lacks_last_frame(index):
                return True
        self._last = index, content
        return False

    def is_newer_than_log(self, index: Index) -> bool:
        """Return whether the database has a later time than the last commit, although no checkpoint has followed it."""
        if not index.frames or index.moving:
            return False
        with suppress(OSError):
            is_newer = os.stat(self._database.path).st_mtime_ns > os.stat(self._log.path).st_mtime_ns
            return is_newer and self.index() == index
        return False

    def _lacks_last_frame(self, index: Index) -> bool:
        """Return whether a checkpoint has moved the whole log, and the database still has another page than its end."""
        if not 0 < index.frames == index.moved == index.moving:
            return False
        frame = self._log.part(HEADER_BYTES + (index.frames - 1) * index.frame_bytes, index.frame_bytes)
        if frame is None or len(frame) < index.frame_bytes or frame[8:16] != index.salts:
            return False
        (number, page_count), page = _FRAME.unpack_from(frame), frame[FRAME_HEADER_BYTES:]
        if not 0 < number <= page_count:
            return False
        return self._database.part((number - 1) * len(page), len(page)) not in (page, None) and self.index() == index
