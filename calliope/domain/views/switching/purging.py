"""Erases the deleted rows of a view, which a database keeps until it needs their space."""

import logging
import re
from collections.abc import Collection
from pathlib import Path
from typing import Any

import anyio
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.domain.views.engines.autovacuum import hold_off_autovacuum
from calliope.domain.views.engines.engine import quoted, run_sql, sqlite_engine, transaction
from calliope.domain.views.engines.waiting import LOCK_NOT_AVAILABLE
from calliope.domain.views.switching.postgres_switch import WAIT_MILLISECONDS
from calliope.domain.views.switching.sqlite_switch import pin_row_numbers
from calliope.domain.views.tables.postgres_shape import materialized_from, materialized_over
from calliope.stores.postgres.client.outages import sqlstate_of

READERS_SECONDS = 2.0
"""How long one attempt waits for transactions that can still read the deleted rows."""

ANALYSIS_SECONDS = 30.0
"""How long it waits for an automatic ANALYZE, which keeps deleted rows like a reader. It reads only a sample."""

_LOOK_SECONDS = 0.05

_FULL_TEXT = re.compile(r"CREATE\s+VIRTUAL\s+TABLE\b.*?\bUSING\s+fts[345]\b", re.IGNORECASE | re.DOTALL)

_NEXT_TRANSACTION = text("SELECT CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS xid) AS text)")
# A running VACUUM keeps no rows. Autovacuum is known by having no role: ordinary roles cannot see its `backend_type`.
_OLDER = text(
    "SELECT bool_and(usesysid IS NULL) FROM pg_stat_activity WHERE datname = current_database()"
    " AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)"
    " AND age(backend_xmin) > age(CAST(CAST(:next AS text) AS xid))"  # asyncpg takes no text for an xid
)
"""Whether only autovacuum can still read the deleted rows; NULL if no session can."""

_OWNED = text(
    "SELECT oid::regclass::text AS name, pg_has_role(relowner, 'USAGE') AS is_owner FROM pg_class"
    " WHERE oid IN (to_regclass(quote_ident(:name)), to_regclass(:qualified))"
)
_SAMPLED = text(
    "SELECT DISTINCT quote_ident(pg_attribute.attname), format_type(atttypid, atttypmod)"
    " || CASE attcollation WHEN 0 THEN '' ELSE ' COLLATE ' || attcollation::regcollation::text END"
    " FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace"
    " JOIN pg_stats ON schemaname = nspname AND tablename = relname"
    " JOIN pg_attribute ON attrelid = pg_class.oid AND pg_attribute.attname = pg_stats.attname"
    " WHERE pg_class.oid = CAST(:table AS regclass)"
)

# The catalog does not know what a function reads. A refresh on suspicion could replace the rows of an unrelated report.
_NOT_REFRESHED = (
    "the materialized views %s may keep data of forgotten people, because Calliope cannot see what they read. If they"
    " read the view, refresh and ANALYZE them now, each after those that it reads. If one is then empty, drop it and"
    " create it again, which also deletes its statistics"
)

_logger = logging.getLogger(__name__)


async def purge_file(path: Path, tables: Collection[str]) -> None:
    """Write a SQLite file again and empty its log. `secure_delete` would leave copies of rows that were moved.

    Raises:
        TimeoutError: a reader keeps the log from being emptied.
    """
    with anyio.CancelScope(shield=True):
        engine = sqlite_engine(path, begin="IMMEDIATE")
        try:
            async with transaction(engine) as connection:
                await _forget_words(connection, tables)
                await pin_row_numbers(connection)
            async with engine.connect() as connection:
                driver: Any = (await connection.get_raw_connection()).driver_connection  # no transaction may be open
                # First find out whether a reader is in the way: each VACUUM would add the whole file to the log.
                await _empty_log(driver)
                await driver.execute_fetchall("VACUUM")
                await _empty_log(driver)
        finally:
            await engine.dispose()


async def purge_tables(engine: AsyncEngine, tables: Collection[str]) -> None:
    """Remove the deleted rows of PostgreSQL tables, and the samples of them in the planner's statistics.

    Then refresh the materialized views that read these tables.

    Raises:
        TimeoutError: a transaction can still read the rows.
        PermissionError: the role does not own a table or a materialized view, or cannot delete its samples.
    """
    async with transaction(engine, level="AUTOCOMMIT") as connection:
        await _wait_for_readers(connection)
        owned: list[str] = []
        for table in sorted(tables):
            qualified = ".".join(map(quoted, table.split(".", 1)))
            for found in await connection.execute(_OWNED, {"name": table, "qualified": qualified}):
                if not found.is_owner:  # VACUUM would only warn
                    raise PermissionError(f"cannot vacuum {found.name}, because its role does not own it")
                owned.append(found.name)
        for table in owned:
            await run_sql(connection, f"VACUUM (ANALYZE, INDEX_CLEANUP ON) {table}")
        known = await materialized_from(connection, tables)
        suspected = await materialized_over(connection, tables)
    for table in owned:
        async with transaction(engine) as connection:
            await _forget_samples(connection, table)
    for each in known:
        if each.is_filled:
            await _refresh(engine, each.name, is_owner=each.is_owner)
    if unknown := [name for name in suspected if all(name != each.name for each in known)]:
        _logger.warning(_NOT_REFRESHED, unknown)


async def _refresh(engine: AsyncEngine, name: str, *, is_owner: bool) -> None:
    """Fill a materialized view again. CONCURRENTLY would leave the old rows in its file."""
    if not is_owner:
        raise PermissionError(
            f"cannot refresh the materialized view {name}, which reads its tables, because its role does not own it."
            " Change its owner, or make the role a member of the owner"
        )
    try:
        async with transaction(engine) as connection:
            await hold_off_autovacuum(connection, [name])
            await run_sql(connection, f"SET LOCAL lock_timeout = {WAIT_MILLISECONDS}")  # new readers queue meanwhile
            await run_sql(connection, f"REFRESH MATERIALIZED VIEW {name}")
            await run_sql(connection, f"ANALYZE {name}")
            is_empty = (await run_sql(connection, f"SELECT 1 FROM {name} LIMIT 1")).first() is None
            keeps_samples = is_empty and (await connection.execute(_SAMPLED, {"table": name})).first() is not None
    except DBAPIError as error:
        if sqlstate_of(error) != LOCK_NOT_AVAILABLE:
            raise
        raise TimeoutError(f"cannot refresh the materialized view {name} while a long transaction uses it") from None
    if keeps_samples:
        raise PermissionError(
            f"cannot delete the planner's samples of the empty materialized view {name}: drop it, and create it again"
        )


async def _forget_words(connection: AsyncConnection, tables: Collection[str]) -> None:
    """Merge full-text indexes, which keep deleted words until then, and delete the planner's samples of rows."""
    for found in (await run_sql(connection, "SELECT name, sql FROM sqlite_schema WHERE type = 'table'")).all():
        name, sql = found.name, found.sql
        if name.lower() in tables and _FULL_TEXT.match(sql):
            await run_sql(connection, f"INSERT INTO {quoted(name)} ({quoted(name)}) VALUES ('optimize')")
        elif name == "sqlite_stat4":
            await run_sql(connection, "DELETE FROM sqlite_stat4")


async def _empty_log(driver: Any) -> None:
    """Empty the log. While SQLite waits for readers it blocks writers, so each attempt waits only for a moment."""
    (usual,), deadline = (
        (await driver.execute_fetchall("PRAGMA busy_timeout"))[0],
        anyio.current_time() + READERS_SECONDS,
    )
    await driver.execute_fetchall("PRAGMA busy_timeout = 50")
    while (await driver.execute_fetchall("PRAGMA wal_checkpoint(TRUNCATE)"))[0][0]:  # "busy" is a row, not an error
        if anyio.current_time() > deadline:
            raise TimeoutError("cannot erase deleted rows from its file while a long transaction uses it")
        await anyio.sleep(_LOOK_SECONDS)
    await driver.execute_fetchall(f"PRAGMA busy_timeout = {usual}")


async def _wait_for_readers(connection: AsyncConnection) -> None:
    following, began = await connection.scalar(_NEXT_TRANSACTION), anyio.current_time()
    while (is_automatic := await connection.scalar(_OLDER, {"next": following})) is not None:
        if anyio.current_time() - began > (ANALYSIS_SECONDS if is_automatic else READERS_SECONDS):
            reader = "an automatic ANALYZE" if is_automatic else "a long transaction"
            raise TimeoutError(f"cannot vacuum deleted rows while {reader} can still read them")
        await anyio.sleep(_LOOK_SECONDS)


async def _forget_samples(connection: AsyncConnection, table: str) -> None:
    """Delete the statistics of an empty table, which ANALYZE leaves alone. Setting the same type again does that."""
    if (await run_sql(connection, f"SELECT 1 FROM {table} LIMIT 1")).first() is None:
        await hold_off_autovacuum(connection, [table])
        await run_sql(connection, f"SET LOCAL lock_timeout = {WAIT_MILLISECONDS}")
        for column, kind in (await connection.execute(_SAMPLED, {"table": table})).all():
            await run_sql(connection, f"ALTER TABLE {table} ALTER COLUMN {column} TYPE {kind}")
