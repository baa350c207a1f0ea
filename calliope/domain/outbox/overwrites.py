"""`Overwrites`: warns when a backup is copied over a SQLite file in which this process has used an outbox.

The contents mix if a write-ahead log or a transaction was open during the copy. Otherwise it is a correct restore.
`lost_files.py` refuses the cases that it can prove. The others cannot be told apart afterwards, so all get a warning.
"""

import atexit
import logging
from contextlib import suppress

from calliope.stores.sqlite.files.borrowed import Borrowed, Identity, identity_of
from calliope.stores.sqlite.files.emptying import Emptying, emptying_of
from calliope.stores.sqlite.files.open_file import OpenFile

FILES_MAX = 10_000
"""How many files are watched. Each takes a page of memory, and one of the 65,530 mappings that Linux allows."""

_logger = logging.getLogger(__name__)


class Overwrites:
    """Watches files in any journal mode, also between their connections. Any thread may use it."""

    def __init__(self) -> None:
        self._watches: dict[str, tuple[Identity, Emptying | None]] = {}
        self._new_before_sweep = 0
        self._was_full = False

    def look(self, path: str) -> None:
        """Warn if a file was overwritten since the last look. A connection of this process must have it open."""
        if (identity := _identity(path)) is None:
            return
        known, watch = self._watches.get(path, (None, None))
        if known != identity:
            if known is None and not self._make_room(path):
                return
            is_overwritten = OpenFile(path).is_newer_than_log  # the only trace of a copy before the watch
        else:
            is_overwritten = watch is not None and watch.has_happened()
            if watch is not None and not is_overwritten:
                return
        self._watches[path] = identity, emptying_of(Borrowed(path, identity))
        if is_overwritten:
            _warn(path)

    def look_last(self) -> None:
        """Warn of each file that was overwritten after its last use, and end all watches."""
        watches, self._watches = self._watches, {}
        for path, (identity, watch) in watches.copy().items():
            if watch is not None and _identity(path) == identity and watch.has_happened():
                _warn(path)

    def _make_room(self, path: str) -> bool:
        """Drop the watches of deleted files, which keep their space in use; return whether another watch fits."""
        self._new_before_sweep -= 1
        if self._new_before_sweep < 0:
            for watched, (identity, _) in self._watches.copy().items():
                if _identity(watched) != identity:
                    self._watches.pop(watched, None)
            self._new_before_sweep = len(self._watches) // 4
        is_full = len(self._watches) >= FILES_MAX
        if is_full and not self._was_full:
            self._was_full = True
            _logger.warning(
                "this process uses outboxes in more than %d SQLite files, so it may not notice a backup that is copied"
                " over %s or a further one. Spread the files over more processes",
                FILES_MAX,
                path,
            )
        return not is_full


def _warn(path: str) -> None:
    _logger.warning(
        "%s was written by another program than SQLite. If a backup was copied over it while a connection was"
        " open, it may be a mix of both contents: stop all programs that use it, move it to another folder"
        " with its -wal, -shm and -journal files, and copy the backup again. To replace a closed database"
        " without this warning, move it away first",
        path,
    )


def _identity(path: str) -> Identity | None:
    with suppress(OSError):  # the process may have given up rights since it opened the file
        return identity_of(path)
    return None


OVERWRITES = Overwrites()
"""The watches of this process."""

atexit.register(OVERWRITES.look_last)
