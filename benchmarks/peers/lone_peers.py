"""`python -m benchmarks.peers.lone_peers raw|dbos URL`: what `benchmarks.lone_speed` compares Calliope with."""

import asyncio
import sys
from importlib import import_module
from itertools import count

import apsw
import asyncpg

from benchmarks.helpers.lone_calls import LOADS, ON_SQLITE, WORKFLOW, serve

_TABLE = (
    "CREATE TABLE event (position {} PRIMARY KEY, stream bigint, number bigint, count integer, type integer,"
    " time bigint, attributes bytea, payload bytea, checksum bigint, UNIQUE (stream, number))"
)
_PAYLOAD = bytes(24)


async def raw(url: str) -> None:
    """Answer each call with one prepared INSERT of a ready-made row, in a transaction of its own."""
    connection, file, numbers = await asyncpg.connect(url), apsw.Connection("raw.db"), count(1)
    await connection.execute(_TABLE.format("bigint"))
    file.execute(f"PRAGMA journal_mode = wal; PRAGMA synchronous = full; {_TABLE.format('integer')}").fetchall()
    insert = await connection.prepare("INSERT INTO event VALUES ($1, 1, $1, 1, 1, 7, '', $2, 77773)")

    async def on_sqlite() -> None:
        file.execute("INSERT INTO event VALUES (?1, 1, ?1, 1, 1, 7, '', ?2, 77773)", (next(numbers), _PAYLOAD))

    await serve({**dict.fromkeys(LOADS, lambda: insert.fetch(next(numbers), _PAYLOAD)), ON_SQLITE: on_sqlite})


async def dbos(url: str) -> None:
    """Run the workflow with DBOS, which need not be installed for the raw drivers."""
    async with import_module("benchmarks.peers.dbos_peer").counting_worker(url) as workflow:
        await serve({WORKFLOW: lambda: workflow(3)})


if __name__ == "__main__":
    asyncio.run({"raw": raw, "dbos": dbos}[sys.argv[1]](sys.argv[2]))
