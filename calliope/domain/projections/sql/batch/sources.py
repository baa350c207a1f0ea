"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A statement counts by the names
in its `FROM` clauses, and by the SQL views, functions and triggers that it starts.
"""

import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from math import inf
from time import monotonic
from weakref import WeakKeyDictionary

from sqlalchemy import event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.sql_names import CALL, CHANGE, bare_names, read_by, used_by
from calliope.domain.projections.sql.batch.witnesses import IS_WITNESS
from calliope.domain.projections.sql.engine import run_sql
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, other_entries
from calliope.domain.projections.sql.one_connection import has_turn
from calliope.domain.projections.sql.postgres import is_denied
from calliope.personal.lookups import IN_VIEWS
from calliope.runtime.waking import SharedReads

TRUSTED_SECONDS = 15.0
"""How long the routines of a database count as known. Without keys, so does the lack of views with personal data."""

# What starts each routine, and its SQL. The text of a SQL view on PostgreSQL could only be read with a lock.
_ROUTINES = {
    "sqlite": f"""
        SELECT CASE type WHEN 'view' THEN '' ELSE '{CHANGE}' END AS start, tbl_name AS name, sql FROM sqlite_master
        WHERE type IN ('view', 'trigger') AND NOT {IS_WITNESS}""",
    "postgresql": f"""
        WITH routines (classid, objid, start, name) AS (
            SELECT 'pg_rewrite'::regclass::oid, r.oid, CASE ev_type WHEN '1' THEN '' ELSE '{CHANGE}' END, relname
            FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid >= 16384
            UNION ALL SELECT 'pg_trigger'::regclass, t.oid, '{CHANGE}', relname
            FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid WHERE NOT tgisinternal
            UNION ALL SELECT 'pg_attrdef'::regclass, d.oid, '{CHANGE}', relname
            FROM pg_attrdef d JOIN pg_class c ON c.oid = adrelid
            UNION ALL SELECT 'pg_proc'::regclass, oid, '{CALL}', proname FROM pg_proc WHERE oid >= 16384
        )
        SELECT start, name::text, coalesce('FROM ' || quote_ident(relname), quote_ident(proname) || '()') AS sql
        FROM routines JOIN pg_depend USING (classid, objid)
        LEFT JOIN pg_class c ON refclassid = 'pg_class'::regclass AND c.oid = refobjid
        LEFT JOIN pg_proc p ON refclassid = 'pg_proc'::regclass AND p.oid = refobjid
        WHERE relname <> name OR proname IS NOT NULL
        UNION SELECT '{CALL}', proname::text, prosrc FROM pg_proc WHERE oid >= 16384 AND probin IS NULL""",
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
        self._reads = WeakKeyDictionary[object, dict[object, SharedReads[None]]]()

    def learn(self, entries: Mapping[str, Entry]) -> None:
        """Take the owners from the entries of all projections."""
        self._owners = {
            table: name if entry.view_id else None
            for name, entry in entries.items()
            for table in bare_names(entry.owned or ())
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
            self._tell(sent, bare_names(tables), set())

    async def note_batch(self, statements: Collection[str], tables: Collection[str]) -> None:
        """Tell the running handler's projection whose tables its batch has read. `tables` are its own."""
        own = bare_names(tables)
        named, is_known = self._named(statements) - own, self._known_in is IN_VIEWS.block
        await self._look(own, is_due=bool(named) and not (is_known and named <= self._owners.keys()))
        self._tell(statements, set(), own)

    @property
    def _is_doubtful(self) -> bool:
        return IN_VIEWS.are_watched and (IN_VIEWS.are_likely or monotonic() > self._owners_until)

    def _named(self, statements: Collection[str]) -> set[str]:
        return set[str]().union(*map(read_by, statements)) - {OFFSETS.name} if self._is_doubtful else set()

    def _is_worth_following(self, own: set[str]) -> bool:
        return IN_VIEWS.are_watched and any(owner for table, owner in self._owners.items() if table not in own)

    async def _look(self, own: set[str], *, is_due: bool) -> None:
        """Read the owners again if that `is_due`, and the routines if they are outdated."""
        if is_due and self._is_doubtful:
            await self._shared(self._read_owners)
            self._known_in = IN_VIEWS.block
        if self._is_worth_following(own) and monotonic() > self._routines_until:
            await self._shared(self._read_routines)

    def _shared(self, read: Callable[[], Awaitable[None]]) -> Awaitable[None]:
        """Share a read among the tasks of one batch. Other projections must not wait for its connection."""
        if has_turn():  # the other reader may be waiting for this task's connection
            return read()
        return self._reads.setdefault(IN_VIEWS.block, {}).setdefault(read, SharedReads()).latest(read)

    async def _read_owners(self) -> None:
        async with self._connecting() as connection:
            self.learn(await other_entries(connection, ""))

    def _tell(self, statements: Collection[str], read: set[str], own: set[str]) -> None:
        if self._is_worth_following(own):
            used = read.union((CHANGE + table for table in own), *map(used_by, statements))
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
                waiting += (further := used_by(sql) - reached)
                reached |= further
        return reached


def watch_statements(connection: AsyncConnection, sent: set[str]) -> None:
    """Add to a set the statements that a connection sends from now on."""
    event.listen(
        connection.sync_connection,
        "before_cursor_execute",
        lambda _connection, _cursor, statement, *_: sent.add(statement),
    )
