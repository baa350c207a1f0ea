"""Tells which errors of PostgreSQL pass by themselves, for psycopg 3, psycopg2 and asyncpg.

The server's errors have a code (https://www.postgresql.org/docs/current/errcodes-appendix.html). Those that a driver
notices itself have none, and are recognised by the names of their classes, so no driver is imported. SQLAlchemy and
Django raise their own errors from the driver's; `causes_of` finds it.
"""

from collections.abc import Iterator
from traceback import walk_tb

_LOST = ("08", "57P")
"""A lost connection, and a server that stops or starts."""

_READ_ONLY = "25006"

_ENDED = ("25P03", "25P04")
"""The server has ended the session, because a transaction was idle or open for too long."""

_TOO_LONG = ("57014", *_ENDED)
"""A statement was cancelled, or a statement or a transaction exceeded its time limit."""

_PASSING = (*_LOST, _READ_ONLY, *_TOO_LONG, "40", "530", "531", "532", "533", "55P03", "58030")
"""Also conflicts with other transactions, exhausted resources, locks, and a failing disk.

Not 53400, a configured limit such as `temp_file_limit`: the same statement exceeds it again.
"""

_CLOSED = ("connection already closed", "connection is closed", "connection has been closed", "cannot switch to state")
"""What psycopg2 and asyncpg say after a loss. They use the same classes for mistakes of a program."""

_CAUSES_MAX = 16


def causes_of(error: BaseException) -> Iterator[BaseException]:
    """Yield an error, and then each error from which it was raised."""
    for _ in range(_CAUSES_MAX):
        yield error
        cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
        if cause is None:
            return
        error = cause


def sqlstate_of(error: BaseException | None) -> str:
    """Return the server's code in an error of a driver or of SQLAlchemy, or an empty text."""
    error = getattr(error, "orig", error)
    code = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return code if isinstance(code, str) else ""


def says_outage(error: BaseException) -> bool:
    """Return whether this error itself, not its cause, says that the same work may succeed later."""
    return (
        sqlstate_of(error).startswith(_PASSING)
        or says_disconnected(error)
        or getattr(error, "connection_invalidated", False) is True  # SQLAlchemy
        or ("sqlalchemy", "TimeoutError") in _classes_of(error)  # its pool has no free connection
    )


def says_disconnected(error: BaseException) -> bool:
    """Return whether a driver's error says that a connection was lost or could not be opened."""
    classes = _classes_of(error)
    if _is_from_connecting_asyncpg(error):
        return not isinstance(error, ValueError | TypeError)  # these are about its arguments
    if code := sqlstate_of(error):
        return code.startswith(_LOST)
    if {("psycopg", "OperationalError"), ("psycopg2", "OperationalError")} & set(classes):
        return ("psycopg", "PipelineAborted") not in classes  # another statement has failed, for any reason
    library, name = classes[0]
    if library in ("psycopg2", "asyncpg") and name in ("InterfaceError", "InternalClientError"):
        return any(words in str(error) for words in _CLOSED)
    return (library, name) == ("psycopg2", "DatabaseError")  # the connection broke in the middle of an answer


def is_read_only(error: BaseException) -> bool:
    """Return whether a session accepts no writes. Then nothing was written, and another session may accept them.

    After a failover, a connection can still lead to a server that has become a standby. A session also keeps the
    `default_transaction_read_only` with which it began.
    """
    return any(sqlstate_of(each) == _READ_ONLY for each in causes_of(error))


def is_too_long(error: BaseException) -> bool:
    """Return whether the server ended work that took too long, so that less work at once may succeed."""
    return any(sqlstate_of(each) in _TOO_LONG for each in causes_of(error))


def is_session_lost(error: BaseException) -> bool:
    """Return whether a session has ended. A driver may not tell a time limit of the server from a lost connection."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_session_lost, error.exceptions))
    return any(
        sqlstate_of(each) in _ENDED or says_disconnected(each) or getattr(each, "connection_invalidated", False) is True
        for each in causes_of(error)
    )


def _classes_of(error: BaseException) -> list[tuple[str, str]]:
    return [(each.__module__.partition(".")[0], each.__name__) for each in type(error).__mro__]


def _is_from_connecting_asyncpg(error: BaseException) -> bool:
    """Unlike libpq, asyncpg has no class for a failure to connect. It may even raise `FileNotFoundError`."""
    return any(frame.f_globals.get("__name__") == "asyncpg.connect_utils" for frame, _ in walk_tb(error.__traceback__))
