"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A statement counts by the names
in its `FROM` clauses, and by the SQL views, functions and triggers that it starts.
"""

import logging
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import lru_cache
from math import inf
from time import monotonic

from sqlalchemy import event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.definitions import NAME
from calliope.domain.projections.sql.engine import run_sql
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, other_entries
from calliope.domain.projections.sql.postgres import is_denied
from calliope.personal.lookups import IN_VIEWS

TRUSTED_SECONDS = 15.0
"""How long the routines of a database count as known. Without keys, so does the lack of views with personal data."""

_WORDS = re.compile(
    r"""(?s)--[^\n]*|/\*.*?\*/|e'(?:\\.|[^'\\])*'|'[^']*'|\$\w*\$(?:(?!\bfrom\b)[^$])*\$\w*\$"""
    r"""|((?:(?:"[^"]*"|`[^`]*`|[\w$]+)\.?)+|[(),;])"""
).findall
_AFTER_TABLES = frozenset(["select", "values", "where", "group", "order", "window", "limit", "set", "returning", ";"])
_BEFORE_NO_READ = frozenset(
    ["distinct", "create", "temp", "temporary", "unlogged", "alter", "drop", "lock", "truncate"]
)

_TEXTS = re.compile("'[^']*'")
_CALLED = re.compile(r"""(?<![\w$])([\w$]+)"?\s*\(""").findall
_CHANGED = re.compile(rf"\b(?:into|update|delete\s+from)\s+(?:{NAME}\.)?({NAME})").findall

_CALL, _CHANGE = "call of ", "change of "

# What starts each routine, and its SQL. The text of a SQL view on PostgreSQL could only be read with a lock.
_ROUTINES = {
    "sqlite": f"""
        SELECT CASE type WHEN 'view' THEN '' ELSE '{_CHANGE}' END AS start, tbl_name AS name, sql FROM sqlite_master
        WHERE type IN ('view', 'trigger')""",
    "postgresql": f"""
        WITH routines (classid, objid, start, name) AS (
            SELECT 'pg_rewrite'::regclass::oid, r.oid, CASE ev_type WHEN '1' THEN '' ELSE '{_CHANGE}' END, relname
            FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid >= 16384
            UNION ALL SELECT 'pg_trigger'::regclass, t.oid, '{_CHANGE}', relname
            FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid WHERE NOT tgisinternal
            UNION ALL SELECT 'pg_attrdef'::regclass, d.oid, '{_CHANGE}', relname
            FROM pg_attrdef d JOIN pg_class c ON c.oid = adrelid
            UNION ALL SELECT 'pg_proc'::regclass, oid, '{_CALL}', proname FROM pg_proc WHERE oid >= 16384
        )
        SELECT start, name::text, coalesce('FROM ' || quote_ident(relname), quote_ident(proname) || '()') AS sql
        FROM routines JOIN pg_depend USING (classid, objid)
        LEFT JOIN pg_class c ON refclassid = 'pg_class'::regclass AND c.oid = refobjid
        LEFT JOIN pg_proc p ON refclassid = 'pg_proc'::regclass AND p.oid = refobjid
        WHERE relname <> name OR proname IS NOT NULL
        UNION SELECT '{_CALL}', proname::text, prosrc FROM pg_proc WHERE oid >= 16384 AND probin IS NULL""",
}

_UNCHECKED = (
    "a projection cannot notice that it copies personal data of another view through a SQL view, a function or a"
    " trigger. Let its role read the catalog, or make sure that it copies none: %s"
)

_logger = logging.getLogger(__name__)


class Sources:
    """The views in one database. Only a view that reports its erasures has an id, and it gets that before its tables.

    Args:
        connecting: provides a connection for queries, apart from that of a batch.
    """

    def __init__(self, connecting: Callable[[], AbstractAsyncContextManager[AsyncConnection]]) -> None:
        self._connecting = connecting
        self._owners: dict[str, str | None] = {}  # None: that view has no personal data
        self._known_in: object = None  # the batch in which they were read
        self._routines: Mapping[str, list[str]] = {}  # their SQL, by what starts them
        self._owners_until = self._routines_until = 0.0

    def learn(self, entries: Mapping[str, Entry]) -> None:
        """Take the owners from the entries of all projections."""
        self._owners = {
            table: name if entry.view_id else None
            for name, entry in entries.items()
            for table in _bare(entry.owned or ())
        }
        self._owners_until = monotonic() + TRUSTED_SECONDS

    @asynccontextmanager
    async def querying(self, tables: Collection[str]) -> AsyncIterator[Callable[[AsyncConnection], AsyncConnection]]:
        """Provide a function that watches a connection. A handler's query always counts as a read of `tables`."""
        sent = set[str]()

        def watch(connection: AsyncConnection) -> AsyncConnection:
            if IN_VIEWS.are_watched:
                watch_statements(connection, sent)
            return connection

        await self._look(set(), is_due=self._known_in is not IN_VIEWS.block)  # a cancellation could not wait for it
        try:
            yield watch
            await self._look(set(), is_due=not self._named(sent) <= self._owners.keys())
        finally:  # a handler may catch an error, and keep what it has read
            self._tell(sent, _bare(tables), set())

    async def note_batch(self, statements: Collection[str], tables: Collection[str]) -> None:
        """Tell the running handler's projection whose tables its batch has read. `tables` are its own."""
        own = _bare(tables)
        named, is_known = self._named(statements) - own, self._known_in is IN_VIEWS.block
        await self._look(own, is_due=bool(named) and not (is_known and named <= self._owners.keys()))
        self._tell(statements, set(), own)

    @property
    def _is_doubtful(self) -> bool:
        return IN_VIEWS.are_watched and (IN_VIEWS.are_likely or monotonic() > self._owners_until)

    def _named(self, statements: Collection[str]) -> set[str]:
        return set[str]().union(*map(_read_by, statements)) - {OFFSETS.name} if self._is_doubtful else set()

    def _is_worth_following(self, own: set[str]) -> bool:
        return IN_VIEWS.are_watched and any(owner for table, owner in self._owners.items() if table not in own)

    async def _look(self, own: set[str], *, is_due: bool) -> None:
        """Read the owners again if that `is_due`, and the routines if they are outdated."""
        if is_due and self._is_doubtful:
            async with self._connecting() as connection:
                self.learn(await other_entries(connection, ""))
            self._known_in = IN_VIEWS.block
        if self._is_worth_following(own) and monotonic() > self._routines_until:
            await self._read_routines()

    def _tell(self, statements: Collection[str], read: set[str], own: set[str]) -> None:
        if self._is_worth_following(own):
            used = read.union((_CHANGE + table for table in own), *map(_used_by, statements))
            for owner in filter(None, map(self._owners.get, sorted(self._reached_by(used) - own))):
                IN_VIEWS.note(owner)

    async def _read_routines(self) -> None:
        routines, until = defaultdict[str, list[str]](list), monotonic() + TRUSTED_SECONDS
        try:
            async with self._connecting() as connection:
                if query := _ROUTINES.get(connection.dialect.name):
                    for found in await run_sql(connection, query):
                        routines[found.start + found.name.lower()].append(found.sql or "")
        except DBAPIError as error:
            if not is_denied(error):
                raise
            until = inf
            _logger.warning(_UNCHECKED, error.orig)
        self._routines, self._routines_until = routines, until

    def _reached_by(self, used: set[str]) -> set[str]:
        reached, waiting = set(used), list(used)
        for each in waiting:
            for sql in self._routines.get(each, ()):
                waiting += (further := _used_by(sql) - reached)
                reached |= further
        return reached


def watch_statements(connection: AsyncConnection, sent: set[str]) -> None:
    """Add to a set the statements that a connection sends from now on."""
    event.listen(
        connection.sync_connection,
        "before_cursor_execute",
        lambda _connection, _cursor, statement, *_: sent.add(statement),
    )


def tables_read_by(statement: str) -> frozenset[str]:
    """Return the names in the `FROM` clauses of SQL."""
    names, before, is_in_clause = set[str](), "", [False]  # one for each open parenthesis
    for word in filter(None, _WORDS(statement.lower())):
        is_table = is_in_clause[-1] and before in ("from", "join", "using", "only", "table", ",", "(")
        if word == "(":
            is_in_clause.append(is_table and before != "using")  # a join lists columns there
        elif word == ")":
            is_in_clause = is_in_clause[:-1] or [False]
        elif word in _AFTER_TABLES:
            is_in_clause[-1] = False
        elif word in ("from", "join", "using", "table") and before not in _BEFORE_NO_READ:
            is_in_clause[-1] = True
        elif is_table and word != "only":
            names.add(word)
        before = word
    return frozenset(names)


@lru_cache(256)
def _read_by(statement: str) -> frozenset[str]:
    lower = statement.lower()
    may_read = "from" in lower or "using" in lower or "table" in lower  # a long list of values is slow to take apart
    return frozenset(_bare(tables_read_by(statement)) if may_read else ())


@lru_cache(256)
def _used_by(sql: str) -> frozenset[str]:
    """Return the tables that SQL reads, and what may start a routine."""
    bare = _TEXTS.sub("''", sql := sql.lower())
    if re.search(r"\bexecute\b", bare):  # its texts may be SQL too
        sql = bare = bare + "\n;" + sql.replace("'", " ")
    called, changed = _bare(_CALLED(bare)), _bare(_CHANGED(bare))
    return _read_by(sql).union((_CALL + each for each in called), (_CHANGE + each for each in changed))


def _bare(tables: Collection[str]) -> set[str]:
    return {table.rpartition(".")[2].strip('"`').lower() for table in tables}
