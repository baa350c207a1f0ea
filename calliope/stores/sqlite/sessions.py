"""*Sessions* show that positions were given twice, even if their new events equal the lost ones or are removed.

A connection begins a session in the commit of its first events, and again after SQLite's schema cookie has changed.
A restore into an open file changes that cookie, and any other restore needs new connections. So the first event after
a restore begins a session, and the lost positions then belong to another session than before. `VACUUM` and new tables
change the cookie too, but their session begins after all positions that any process has seen.

The sessions are one row of `replica_fact`, which every format has: the fields of each `Session`, oldest first.
Writers of 0.3.0 begin none.
"""

import struct
from secrets import randbits
from typing import NamedTuple

import apsw

SESSIONS_MAX = 48
"""How many sessions a file keeps. Each read fetches them, so they must need no overflow page."""

SESSIONS_FACT = "sqlite_sessions"
SESSIONS = f"SELECT coalesce((SELECT value FROM replica_fact WHERE name = '{SESSIONS_FACT}'), x'')"

_LAYOUT = struct.Struct("<qIi")


class Session(NamedTuple):
    """The position after which a session begins, its random name, and the schema cookie at that time."""

    after: int
    name: int
    cookie: int


def cookie_of(connection: apsw.Connection) -> int:
    """Return the schema cookie (https://sqlite.org/fileformat2.html#schema_cookie)."""
    return int(connection.execute("PRAGMA schema_version").get)


def begin_session(connection: apsw.Connection, after: int) -> bytes:
    """Add a session, and return all sessions. The caller has started the transaction that writes its first events."""
    kept = _parsed(connection.execute(SESSIONS).get)[1 - SESSIONS_MAX :]
    sessions = b"".join([_LAYOUT.pack(*each) for each in [*kept, Session(after, randbits(32), cookie_of(connection))]])
    connection.execute("INSERT OR REPLACE INTO replica_fact VALUES (?, ?)", (SESSIONS_FACT, sessions))
    return sessions


def session_at(sessions: bytes, position: int) -> Session | None:
    """Return the last session that began before a position; None if there was none, or if it is forgotten."""
    return next((each for each in reversed(_parsed(sessions)) if each.after < position), None)


def _parsed(sessions: bytes) -> list[Session]:
    return [] if len(sessions) % _LAYOUT.size else list(map(Session._make, _LAYOUT.iter_unpack(sessions)))
