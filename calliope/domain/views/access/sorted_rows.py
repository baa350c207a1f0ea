"""Reads a whole table page by page, in an order that Python can follow. The database sorts, on disk if necessary."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from uuid import uuid4

import anyio
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.target import NextRows, Row
from calliope.domain.views.engines.engine import quoted, run_sql
from calliope.domain.views.engines.postgres import is_postgres

PAGE_ROWS = 1_000
"""How many rows of a table are in memory."""

_IN_SQLITE = text("SELECT name FROM pragma_table_xinfo(:table) WHERE hidden <> 1")
_IN_POSTGRES = text(
    "SELECT attname::text FROM pg_attribute"
    " WHERE attrelid = to_regclass(quote_ident(:table)) AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
)


async def columns_of(connection: AsyncConnection, table: str) -> list[str]:
    """Return the names of a table's columns; none if the table is missing."""
    return list(await connection.scalars(_IN_POSTGRES if is_postgres(connection) else _IN_SQLITE, {"table": table}))


@asynccontextmanager
async def sorted_rows(connection: AsyncConnection, table: str, columns: Sequence[str]) -> AsyncIterator[NextRows]:
    """See `Snapshot.rows`."""
    present = await columns_of(connection, table)
    values = [quoted(each) if each in present else "NULL" for each in columns] or ["NULL"]
    source = f"FROM {quoted(table)}" if present else "WHERE 0 = 1"
    async with (_in_postgres if is_postgres(connection) else _in_sqlite)(connection, values, source) as next_rows:
        yield next_rows


@asynccontextmanager
async def _in_postgres(connection: AsyncConnection, values: Sequence[str], source: str) -> AsyncIterator[NextRows]:
    """Read texts, because not all types can be sorted. A cursor in SQL works with every driver."""
    cursor = f"calliope_{uuid4().hex}"  # a driver may remember the columns of a statement
    texts = ", ".join(f"{each}::text" for each in values)
    order = ", ".join(f"convert_to({each}::text, 'UTF8') NULLS FIRST" for each in values)

    async def next_rows() -> list[Row]:
        return list(map(tuple, await run_sql(connection, f"FETCH {PAGE_ROWS} FROM {cursor}")))

    await run_sql(connection, f"DECLARE {cursor} NO SCROLL CURSOR FOR SELECT {texts} {source} ORDER BY {order}")
    yield next_rows
    await run_sql(connection, f"CLOSE {cursor}")  # after an error, the rollback closes it


@asynccontextmanager
async def _in_sqlite(connection: AsyncConnection, values: Sequence[str], source: str) -> AsyncIterator[NextRows]:
    order = ", ".join(f"{each} COLLATE BINARY" for each in values)
    driver: Any = (await connection.get_raw_connection()).driver_connection
    cursor = await driver.cursor()
    try:
        await cursor.execute(f"SELECT {', '.join(values)} {source} ORDER BY {order}")
        yield partial(cursor.fetchmany, PAGE_ROWS)
    finally:
        with anyio.CancelScope(shield=True):  # an open statement would keep its snapshot in the pool
            await cursor.close()
