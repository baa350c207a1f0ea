"""The least that a durable sync server does: aiohttp, a pool of threads, and a SQLite file for each tenant.

It tells a device how many rows it holds, and then confirms each message of rows after its commit is synced.
"""

import asyncio
import json
from pathlib import Path

import apsw
from aiohttp import web

from benchmarks.peers.websocket_server import main


async def serve(socket: web.WebSocketResponse, file: Path) -> None:
    database, count = await asyncio.to_thread(_open, file)
    try:
        await socket.send_bytes(b"%d" % count)
        async for message in socket:
            await asyncio.to_thread(_store, database, rows := json.loads(message.data))
            await socket.send_bytes(b"%d" % rows[-1][0])
    finally:
        await asyncio.to_thread(database.close)


def _open(file: Path) -> tuple[apsw.Connection, int]:
    database = apsw.Connection(str(file))
    database.execute("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL").fetchall()
    database.execute("CREATE TABLE IF NOT EXISTS log (number INTEGER PRIMARY KEY, body)")
    return database, database.execute("SELECT coalesce(max(number), 0) FROM log").get


def _store(database: apsw.Connection, rows: list[tuple[int, str]]) -> None:
    with database:
        database.executemany("INSERT INTO log VALUES (?, ?)", rows)


if __name__ == "__main__":
    main(serve)
