"""Converts SQLite's errors (https://sqlite.org/rescode.html) to errors of this library."""

from copy import copy

import apsw

from calliope.errors import (
    CalliopeError,
    CorruptJournalError,
    JournalBusyError,
    JournalFormatError,
    StorageError,
    StorageFullError,
)


def disk_advice(error: Exception) -> str:
    """Return the end of a message if a full disk can cause an error. SQLite reports some of those as I/O errors."""
    return "; if the disk is full, free room and repeat" if isinstance(error, apsw.FullError | apsw.IOError) else ""


def translated(error: Exception, path: str, *, is_opening: bool = False) -> Exception:
    """Return the error to raise to a caller. Each caller gets a new object, so that they do not share a traceback.

    Args:
        error: what failed.
        path: the journal's file.
        is_opening: whether the journal is being opened, so that no request is in doubt.
    """
    if isinstance(error, CalliopeError):
        return copy(error)
    described = f"{path}: {type(error).__name__}: {error}"
    match error:
        case apsw.FullError():
            return StorageFullError(f"the storage is full; nothing was written ({described}); free room, and repeat")
        case apsw.BusyError():
            return JournalBusyError(f"another process holds the write lock; nothing was written ({described})")
        case apsw.CorruptError():
            return CorruptJournalError(described)
        case apsw.CantOpenError() | apsw.ReadOnlyError() | apsw.PermissionsError():
            return JournalFormatError(
                f"this file cannot be used as a journal ({described}); check this user's rights to it and its folder,"
                " and the limit of open files"
            )
        case apsw.NotADBError():
            return JournalFormatError(f"this file cannot be used as a journal ({described})")
        case apsw.Error() | OSError() if is_opening:
            return StorageError(f"the journal cannot be opened ({described}); no event was written{disk_advice(error)}")
        case apsw.Error() | OSError():
            return StorageError(
                f"the storage failed ({described}); it is unknown whether the request was written;"
                " you can safely send it again with the same event id"
            )
    return error
