"""Transactions that read a view. Several queries in one of them can see the view at the same moment.

On PostgreSQL that takes a snapshot (REPEATABLE READ). But if a switch truncates or exchanges a table after the
snapshot, the reader sees that table empty or half filled. No switch can do so once the reader has locked or read the
table. So a reader checks afterwards that the tables it holds are those of its snapshot. Locking before the snapshot
would not do: a listener of the engine may run the first query, and a reader may join the tables of other views.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Any

import anyio
from sqlalchemy import select, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.domain.views.engines.engine import run_sql, transaction
from calliope.domain.views.engines.one_connection import connection_in_turn
from calliope.domain.views.engines.postgres import is_postgres
from calliope.domain.views.engines.sqlite_driver import is_shared_memory
from calliope.domain.views.tables.offsets import OFFSETS, owned_in
from calliope.errors import StorageError
from calliope.stores.postgres.client.outages import sqlstate_of

_OWNED = select(OFFSETS.c.owned)

_TABLES = "unnest(CAST(:tables AS text[])) AS name, to_regclass(quote_ident(name)) AS found"
_LOCKABLE = text(f"SELECT name, found::text AS quoted FROM {_TABLES} WHERE has_table_privilege(found, 'SELECT')")
_REPLACED = text(
    f"""
    SELECT name FROM {_TABLES} WHERE CASE WHEN found IS NULL OR (
        SELECT relfilenode = coalesce(pg_relation_filenode(oid), 0)
            AND relnamespace::regnamespace::text <> relnamespace::text
        FROM pg_class WHERE oid = found
    ) THEN false ELSE found IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid()) END
    """
)
"""The tables that this session holds, and that have a new file or come from a schema that is gone.

`pg_class` shows the snapshot, while functions and casts show the present: a schema that is gone is shown as its number.
Reading `pg_locks` slows the server, so it comes last.
"""

_IN_FAILED_TRANSACTION = "25P02"


def for_one_query(engine: AsyncEngine) -> AbstractAsyncContextManager[AsyncConnection]:
    """Return a transaction for a single query, which sees one moment by itself."""
    surrounding = connection_in_turn(engine)
    return transaction(engine) if surrounding is None else nullcontext(surrounding)


async def read_at_one_moment[T](engine: AsyncEngine, read: Callable[[AsyncConnection], Awaitable[T]]) -> T:
    """Return the result of a function whose queries all see one moment. Call it again if they did not."""
    while True:
        async with _snapshot(engine) as (connection, of_views):
            offsets = await _offsets_without_snapshot(connection)
            result = await read(connection)
            if not await _replaced(connection, of_views) and offsets == await _offsets_without_snapshot(connection):
                return result


@asynccontextmanager
async def one_moment(engine: AsyncEngine, tables: Collection[str]) -> AsyncIterator[AsyncConnection]:
    """Provide a connection whose queries all see one moment. A block cannot be repeated, so lock the tables first.

    Raises:
        StorageError: the block has read a table of another view, which was replaced after that moment. Or a view
            in shared memory has changed meanwhile.
    """
    while True:
        async with _snapshot(engine) as (connection, of_views):
            locked = await _lock(connection, tables) if is_postgres(engine) else ()
            if await _replaced(connection, locked):
                continue
            offsets = await _offsets_without_snapshot(connection)
            yield connection
            if offsets != await _offsets_without_snapshot(connection):
                raise StorageError(
                    "a view in this database in memory has changed during this block, so its queries may not fit"
                    " together; wait for the projections and read again, or use a file"
                )
            if replaced := await _replaced(connection, of_views.difference(locked)):
                raise StorageError(
                    f"a rebuild has replaced the table {replaced!r} during this block, so its queries may have missed"
                    " rows; read again"
                )
            return


@asynccontextmanager
async def _snapshot(engine: AsyncEngine) -> AsyncIterator[tuple[AsyncConnection, set[str]]]:
    """Provide a connection with a snapshot, and the tables that a switch could take away from it."""
    if is_postgres(engine):
        async with transaction(engine, level="REPEATABLE READ") as connection:
            yield connection, {table for each in await connection.scalars(_OWNED) for table in owned_in(each) or ()}
        return
    # In shared memory, a reader that waits within a transaction would keep a switch from ending.
    may_begin = engine.dialect.driver == "aiosqlite" and not is_shared_memory(engine.url.database or "")
    is_outermost = connection_in_turn(engine) is None
    async with for_one_query(engine) as connection, _begun(connection) if may_begin and is_outermost else nullcontext():
        yield connection, set()


@asynccontextmanager
async def _begun(connection: AsyncConnection) -> AsyncIterator[None]:
    """Begin a transaction in SQLite, unless the engine has. By default its driver begins none for queries."""
    driver: Any = (await connection.get_raw_connection()).driver_connection
    if driver.in_transaction:
        yield
        return
    end = "ROLLBACK"
    try:
        await run_sql(connection, "BEGIN")
        yield
        end = "COMMIT"
    finally:
        # A driver in autocommit mode would not end it.
        if not (connection.closed or connection.invalidated) and driver.in_transaction:
            with anyio.CancelScope(shield=True):
                await run_sql(connection, end)


async def _offsets_without_snapshot(connection: AsyncConnection) -> object:
    """Return a value that changes with each batch in shared memory, which has no snapshots; None elsewhere."""
    if not is_shared_memory(connection.engine.url.database or ""):
        return None
    return (await connection.execute(select(OFFSETS))).all()


async def _lock(connection: AsyncConnection, tables: Collection[str]) -> Collection[str]:
    """Lock those of the tables that exist and that the role may read, as a query does. Return them."""
    found = (await connection.execute(_LOCKABLE, {"tables": sorted(tables)})).all()
    if found:
        await run_sql(connection, f"LOCK TABLE {', '.join(each.quoted for each in found)} IN ACCESS SHARE MODE")
    return [each.name for each in found]


async def _replaced(connection: AsyncConnection, tables: Collection[str]) -> str | None:
    """Return one of the tables that the reader holds, and that was replaced since the snapshot; None if none was."""
    if not tables or not connection.in_transaction():
        return None
    try:
        name: str | None = await connection.scalar(_REPLACED, {"tables": list(tables)})
    except DBAPIError as error:
        if sqlstate_of(error) != _IN_FAILED_TRANSACTION:  # otherwise the reader has caught an error of its own
            raise
        return None
    return name
