"""Decides whether a connection leads to a primary that another server has replaced.

TCP does not notice a server whose processes are stopped or whose disk hangs, nor a dead one behind a proxy. A time
limit would also end slow statements on a healthy server. So when a connection has been silent for some seconds, a new
connection to the same address asks which server answers. The silent one is given up only if that is another primary.
The same holds for a connection that still answers; `following.py` says when to ask.

A server is known by the time at which it started. A standby keeps that time when it is promoted.
"""

from dataclasses import dataclass
from typing import Any

ASK_SECONDS = 5.0
"""After how much silence, and then how often, a new connection asks which server is the primary."""

SUSPECT_SECONDS = 1.0
"""The same for the first question, if this process has already found the server replaced. A request passes through
several connections, and their waits would add up."""

PROBE_SECONDS = 3.0
"""How long the new connection waits for its answer. A pooler accepts it even if no server answers."""

STARTED = "extract(epoch FROM pg_postmaster_start_time())::text"

WHICH_SERVER = f"SELECT {STARTED}, pg_is_in_recovery(), pg_backend_pid()"
"""The query whose row `Server.of` reads."""

TIMELINE = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::bigint"
"""The query for a primary's timeline, which each promotion raises. Some hosted servers refuse it."""

_replaced: set[str] = set()
"""When the replaced servers started. This only makes a question come sooner; each decision needs an answer."""


@dataclass(frozen=True, slots=True)
class Server:
    """The server that has answered a connection.

    Attributes:
        started: when it started.
        is_standby: whether it was a standby then.
        is_pooled: whether the answer came through a pooler, which may give the next statement to another server.
        timeline: its timeline; 0 if that is not known.
    """

    started: str
    is_standby: bool
    is_pooled: bool
    timeline: int = 0

    @classmethod
    def of(cls, connection: Any, row: Any) -> Server:
        """Return the server in the answer to `WHICH_SERVER`. A pooler invents the process id that it tells a client."""
        started, is_standby, process_id = row
        told = connection.get_server_pid() if is_of_asyncpg(connection) else connection.info.backend_pid
        return cls(started, is_standby, is_pooled=process_id != told)


def is_of_asyncpg(connection: object) -> bool:
    """Return whether a connection is one of asyncpg, and not of psycopg 3 or psycopg2."""
    return hasattr(connection, "get_server_pid")


def is_suspect(server: Server | None) -> bool:
    """Return whether another connection has found this server replaced."""
    return server is not None and server.started in _replaced


def clear_suspicion(server: Server) -> None:
    """Note that a new connection has reached this server again."""
    _replaced.discard(server.started)


def can_be_replaced(own: Server | None, connection: Any) -> bool:
    """Return whether a connection may lead to a primary. A standby serves beside any primary."""
    return own is None or not own.is_standby or _was_promoted(own, connection)


def has_taken_over(found: Server | None, own: Server | None, connection: Any) -> bool:
    """Return whether a connection must be given up.

    Args:
        found: the server of a newer connection; None if none answered.
        own: the server of the connection; None if it still waits for the answer to that very question.
        connection: the driver's connection.
    """
    if found is None or found.is_standby:  # no primary answers, so the old one may still come back
        return False
    if own is None:  # a healthy server would have answered the earlier question first
        return True
    if not can_be_replaced(own, connection):
        return False
    if found.started == own.started:
        return False
    _replaced.add(own.started)
    return True


def _was_promoted(standby: Server, connection: Any) -> bool:
    """A server reports its promotion with its next answer. What a pooler reports may be about another server."""
    if standby.is_pooled:
        return False
    if is_of_asyncpg(connection):
        return getattr(connection.get_settings(), "in_hot_standby", None) == "off"
    return bool(connection.info.parameter_status("in_hot_standby") == "off")
