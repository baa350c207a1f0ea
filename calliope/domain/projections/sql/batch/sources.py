"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A statement counts by the names
in its `FROM` clauses, and by the SQL views, functions and triggers that it starts.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractAsyncContextManager
from functools import lru_cache
from itertools import pairwise
from time import monotonic

from sqlalchemy import event
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.engine import run_sql
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, other_entries
from calliope.personal.lookups import IN_VIEWS

TRUSTED_SECONDS = 15.0
"""How long the routines of a database count as known. Without keys, so does the lack of views with personal data."""

_WORDS = re.compile(r"""(?s)--[^\n]*|/\*.*?\*/|'[^']*'|((?:(?:"[^"]*"|`[^`]*`|[\w$]+)\.?)+|[(),;])""").findall
_AFTER_TABLES = frozenset(["select", "values", "where", "group", "order", "window", "limit", "set", "returning", ";"])

_CALL, _CHANGE = "call of ", "change of "

# What starts each routine, and its SQL. The text of a SQL view on PostgreSQL could only be read with a lock.
_ROUTINES = {
    "sqlite": f"""
        SELECT CASE type WHEN 'view' THEN '' ELSE '{_CHANGE}' END, tbl_name, sql FROM sqlite_master
        WHERE type IN ('view', 'trigger')""",
    "postgresql": f"""
        WITH routines (classid, objid, start, name) AS (
            SELECT 'pg_rewrite'::regclass::oid, r.oid, CASE ev_type WHEN '1' THEN '' ELSE '{_CHANGE}' END, relname
            FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid >= 16384
            UNION ALL SELECT 'pg_trigger'::regclass, t.oid, '{_CHANGE}', relname
            FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid WHERE NOT tgisinternal
            UNION ALL SELECT 'pg_proc'::regclass, oid, '{_CALL}', proname FROM pg_proc WHERE oid >= 16384
        )
        SELECT start, name::text, coalesce('FROM ' || quote_ident(relname), quote_ident(proname) || '()', '')
        FROM routines JOIN pg_depend USING (classid, objid)
        LEFT JOIN pg_class c ON refclassid = 'pg_class'::regclass AND c.oid = refobjid
        LEFT JOIN pg_proc p ON refclassid = 'pg_proc'::regclass AND p.oid = refobjid
        WHERE coalesce(c.oid, p.oid) IS NOT NULL
        UNION SELECT '{_CALL}', proname::text, prosrc FROM pg_proc WHERE oid >= 16384 AND probin IS NULL""",
}


class Sources:
    """The views in one database. Only a view that reports its erasures has an id, and it gets that before its tables.

    Args:
        connecting: provides a connection for queries, apart from that of a batch.
    """

    def __init__(self, connecting: Callable[[], AbstractAsyncContextManager[AsyncConnection]]) -> None:
        self._connecting = connecting
        self._owners: dict[str, str | None] = {}  # None: that view has no personal data
        self._routines: Mapping[str, set[str]] = {}  # what each one uses, by what starts it
        self._owners_in: object = None  # the batch in which they were read
        self._routines_in: object = None
        self._owners_until = self._routines_until = 0.0

    def learn(self, entries: Mapping[str, Entry]) -> None:
        """Take the owners from the entries of all projections."""
        self._owners = {
            table: name if entry.view_id else None
            for name, entry in entries.items()
            for table in _bare(entry.owned or ())
        }
        self._owners_until = monotonic() + TRUSTED_SECONDS

    async def note(self, statements: Collection[str], tables: Collection[str], *, is_batch: bool = False) -> None:
        """Tell the running handler's projection whose tables it has read, if it watches that.

        Args:
            statements: what the handler has sent to a view.
            tables: those of that view. In a batch they do not count, and in a query they always do.
            is_batch: whether the statements are those of a batch.
        """
        if not IN_VIEWS.are_watched:
            return
        own = _bare(tables) if is_batch else set()
        used = _bare(tables).union(*map(_used_by, statements)) - own - {OFFSETS.name}
        read = {each for each in used if not each.startswith(_CALL)}
        if (read or not is_batch) and self._needs_owners(read):
            async with self._connecting() as connection:
                self.learn(await other_entries(connection, ""))
            self._owners_in = IN_VIEWS.block
        if any(owner for table, owner in self._owners.items() if table not in own):
            is_doubtful = not read <= self._owners.keys() and self._routines_in is not IN_VIEWS.block
            if is_doubtful or monotonic() > self._routines_until:
                await self._read_routines()
            reached = self._reached_by(used | {_CHANGE + table for table in own}) - own
            for owner in filter(None, map(self._owners.get, sorted(reached))):
                IN_VIEWS.note(owner)

    def _needs_owners(self, read: set[str]) -> bool:
        if not IN_VIEWS.are_likely:
            return monotonic() > self._owners_until
        return self._owners_in is not IN_VIEWS.block or not read <= self._owners.keys()

    async def _read_routines(self) -> None:
        routines = defaultdict[str, set[str]](set)
        async with self._connecting() as connection:
            if query := _ROUTINES.get(connection.dialect.name):
                for start, name, sql in await run_sql(connection, query):
                    routines[start + name.lower()] |= _used_by.__wrapped__(sql or "")  # they would flood the cache
        self._routines, self._routines_in = dict(routines), IN_VIEWS.block
        self._routines_until = monotonic() + TRUSTED_SECONDS

    def _reached_by(self, used: set[str]) -> set[str]:
        reached, waiting = set(used), list(used)
        for each in waiting:
            waiting += (further := self._routines.get(each, set()) - reached)
            reached |= further
        return reached


def watch_statements(connection: AsyncConnection, sent: set[str]) -> None:
    """Add to a set the statements that a connection sends from now on."""
    event.listen(
        connection.sync_connection,
        "before_cursor_execute",
        lambda _connection, _cursor, statement, *_: sent.add(statement),
    )


def watch_query(connection: AsyncConnection, sent: set[str]) -> None:
    """Call `watch_statements` if a handler makes the query, and its projection watches that."""
    if IN_VIEWS.are_watched:
        watch_statements(connection, sent)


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


@lru_cache(256)
def _used_by(statement: str) -> frozenset[str]:
    """Return the tables that SQL reads, and the functions that it may call."""
    words = filter(None, _WORDS(statement.lower()))
    called = _bare([word for word, following in pairwise(words) if following == "("])
    return frozenset([*_bare(tables_read_by(statement)), *(_CALL + each for each in called)])


def _bare(tables: Collection[str]) -> set[str]:
    return {table.rpartition(".")[2].strip('"`').lower() for table in tables}
