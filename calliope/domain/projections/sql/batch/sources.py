"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A statement counts by the names
in its `FROM` clauses.
"""

import re
from collections.abc import Awaitable, Callable, Collection
from functools import lru_cache

from sqlalchemy import event
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.offsets import OFFSETS, Entry
from calliope.personal.lookups import IN_VIEWS

_WORDS = re.compile(r"""(?s)--[^\n]*|/\*.*?\*/|'[^']*'|((?:(?:"[^"]*"|`[^`]*`|[\w$]+)\.?)+|[(),;])""").findall
_AFTER_TABLES = frozenset(["select", "values", "where", "group", "order", "window", "limit", "set", "returning", ";"])


class Sources:
    """The views in one database. Only a view that reports its erasures has an id, and it gets that before its tables.

    Args:
        entries: reads the entries of all projections, on a connection of its own.
    """

    def __init__(self, entries: Callable[[], Awaitable[dict[str, Entry]]]) -> None:
        self._entries = entries
        self._owners: dict[str, str | None] = {}  # None: that view has no personal data
        self._known_in: object = None  # the batch in which they were read

    async def note(self, tables: Collection[str], *, own: Collection[str] = ()) -> None:
        """Tell the running handler's projection whose tables these are, if it watches that. `own` ones do not count."""
        if not IN_VIEWS.are_watched or not (read := _bare(tables) - _bare([*own, OFFSETS.name])):
            return
        if self._known_in is not IN_VIEWS.block or not read <= self._owners.keys():
            self._owners = {
                table: name if entry.view_id else None
                for name, entry in (await self._entries()).items()
                for table in _bare(entry.owned or ())
            }
            self._known_in = IN_VIEWS.block
        for owner in filter(None, map(self._owners.get, sorted(read))):
            IN_VIEWS.note(owner)


def watch_tables(connection: AsyncConnection, read: set[str]) -> None:
    """Add to a set the tables that a connection reads from now on, if a projection watches that."""
    if IN_VIEWS.are_watched:
        event.listen(
            connection.sync_connection,
            "before_cursor_execute",
            lambda _connection, _cursor, statement, *_: read.update(tables_read_by(statement)),
        )


@lru_cache(256)
def tables_read_by(statement: str) -> frozenset[str]:
    """Return the names in the `FROM` clauses of SQL."""
    names, before, is_in_clause = set[str](), "", [False]  # one for each open parenthesis
    for word in filter(None, _WORDS(statement.lower())):
        is_table = is_in_clause[-1] and before in ("from", "join", "using", "only", ",", "(")
        if word == "(":
            is_in_clause.append(is_table and before != "using")  # a join lists columns there
        elif word == ")":
            is_in_clause = is_in_clause[:-1] or [False]
        elif word in _AFTER_TABLES:
            is_in_clause[-1] = False
        elif word in ("from", "join", "using") and before != "distinct":
            is_in_clause[-1] = True
        elif is_table and word != "only":
            names.add(word)
        before = word
    return frozenset(names)


def _bare(tables: Collection[str]) -> set[str]:
    return {table.rpartition(".")[2].strip('"`').lower() for table in tables}
