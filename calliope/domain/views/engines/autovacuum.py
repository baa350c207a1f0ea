"""Gets autovacuum out of the way of a change to PostgreSQL tables.

The server cancels autovacuum only for a statement that has waited `deadlock_timeout` for it. A statement that blocks
readers while it waits must give up sooner. So its transaction first waits for autovacuum's own lock, SHARE UPDATE
EXCLUSIVE, which blocks neither readers nor writers. A vacuum that prevents wraparound is never cancelled.
"""

from collections.abc import Iterable

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import run_sql

SECONDS_TO_END = "CAST(extract(epoch FROM CAST(current_setting('deadlock_timeout') AS interval)) AS float) + 2"
"""The SQL for how long to wait for a lock of autovacuum. A cancelled worker needs a moment to end."""

_LIMIT = text(f"SELECT set_config('lock_timeout', CAST(round(1000 * ({SECONDS_TO_END})) AS text), true)")


async def hold_off_autovacuum(connection: AsyncConnection, tables: Iterable[str]) -> None:
    """End autovacuum on tables or materialized views, and keep it away until the transaction ends.

    The names are SQL. This skips each table that stays locked, or that the role may not alter. It changes the
    transaction's `lock_timeout`.
    """
    await connection.execute(_LIMIT)
    for table in tables:
        try:
            async with connection.begin_nested():
                # No such option exists, so this changes nothing. LOCK TABLE would refuse a materialized view, and would
                # miss the TOAST table with the long values, on which autovacuum works separately.
                await run_sql(connection, f"ALTER TABLE {table} RESET (calliope_lock)")
        except DBAPIError as error:
            if error.connection_invalidated:
                raise
