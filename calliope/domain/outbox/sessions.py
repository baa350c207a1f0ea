"""Finds the connection with which a session of SQLAlchemy reaches an outbox."""

from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

lazy import sqlalchemy.exc

from calliope.domain.errors import OutboxError

_has_table: WeakKeyDictionary[Any, dict[str, bool]] = WeakKeyDictionary()
"""For each bind of a session, whether its database has the tables that were looked for."""


def connection_of(session: Any, table: str, *, creates: bool) -> Any:
    """Return the connection of a session's transaction, for a table that exists or is to be created.

    A session with several binds uses the one that has the table; if several have it, its default bind.

    Raises:
        OutboxError: that does not decide.
    """
    # As before a query: the session's changes take their row locks first. A flush cannot begin in a flush's listener.
    if session.autoflush and not session._flushing:  # noqa: SLF001 - no public name tells it
        session.flush()
    binds = _binds(session)
    if not binds:
        return session.connection()
    default = None
    with suppress(sqlalchemy.exc.UnboundExecutionError):
        default = session.get_bind()
    if default is not None and (creates or _having(session, [default], table)):
        return session.connection()
    if len(binds) > 1:
        binds = _having(session, binds, table)
    if len(binds) != 1:
        raise OutboxError(
            f"the session has several binds, and {len(binds) or 'none'} of them have the table {table}; nothing was"
            ' written. Pass the connection of your own rows: `session.connection(bind_arguments={"mapper": Order})`'
        )
    return session.connection(bind_arguments={"bind": binds[0]})


def _binds(session: Any) -> list[Any]:
    # SQLAlchemy 2.0 hides them.
    return list(dict.fromkeys(getattr(session, "_Session__binds", getattr(session, "binds", {})).values()))


def _having(session: Any, binds: list[Any], table: str) -> list[Any]:
    """Return the binds that have a table. Once one of them has it, none is asked again."""
    schema, _, name = table.rpartition(".")
    known = [_has_table.setdefault(each, {}) for each in binds]
    is_found = any(each.get(table) for each in known)
    for bind, tables in zip(binds, known, strict=True):
        if not is_found or table not in tables:
            connection = session.connection(bind_arguments={"bind": bind})
            tables[table] = connection.dialect.has_table(connection, name, schema or None)
    return [bind for bind, tables in zip(binds, known, strict=True) if tables[table]]
