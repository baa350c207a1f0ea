import apsw
import pytest

from calliope.errors import (
    CorruptJournalError,
    CorruptRecordError,
    ExpectedVersionError,
    JournalBusyError,
    JournalFormatError,
    StorageError,
    StorageFullError,
)
from calliope.stores.sqlite.errors import translated


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (apsw.FullError("database or disk is full"), StorageFullError),
        (apsw.BusyError("database is locked"), JournalBusyError),
        (apsw.CorruptError("malformed"), CorruptJournalError),
        (apsw.NotADBError("file is not a database"), JournalFormatError),
        (apsw.CantOpenError("unable to open"), JournalFormatError),
        (apsw.IOError("disk I/O error"), StorageError),
        (apsw.SQLError("no such table"), StorageError),
        (OSError(5, "Input/output error"), StorageError),
    ],
)
def test_an_error_of_sqlite_says_which_file_and_what_it_was(error, expected):
    ours = translated(error, "orders.db")
    assert type(ours) is expected
    assert "orders.db" in str(ours)
    assert str(error) in str(ours)


@pytest.mark.parametrize(
    "error",
    [CorruptJournalError("page 3"), CorruptRecordError(7, "is missing"), ExpectedVersionError(1, 2, "s")],
)
def test_each_caller_gets_its_own_copy_of_a_calliope_error(error):
    one, other = translated(error, "orders.db"), translated(error, "orders.db")
    assert one is not other
    assert one is not error
    assert str(one) == str(other) == str(error)
    assert vars(one) == vars(error)


def test_a_programming_error_passes_through_unchanged():
    error = RuntimeError("a mistake")
    assert translated(error, "orders.db") is error
