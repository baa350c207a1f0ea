"""A room of pycrdt-websocket for each tenant, with its `SQLiteYStore`, behind aiohttp.

A room sends each update to all its clients, the writer included, and stores it afterwards.
"""

from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

from aiohttp import web
from pycrdt.store import SQLiteYStore, YDocNotFound
from pycrdt.websocket import YRoom

from benchmarks.peers.websocket_server import main


class Channel:
    """A WebSocket of aiohttp, as a room expects it."""

    def __init__(self, socket: web.WebSocketResponse, path: str) -> None:
        self._socket, self.path = socket, path

    async def send(self, message: bytes) -> None:
        with suppress(ConnectionError):  # the iteration ends too
            await self._socket.send_bytes(message)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for message in self._socket:
            yield message.data


async def serve(socket: web.WebSocketResponse, file: Path) -> None:
    store = SQLiteYStore(file.stem)
    store.db_path = str(file)  # in one file, a hundred rooms get "database is locked" and lose writes
    async with store, YRoom(ready=False, ystore=store) as room:
        with suppress(YDocNotFound):
            await store.apply_updates(room.ydoc)
        room.ready = True
        await room.ydoc_observed.wait()
        await room.serve(Channel(socket, file.stem))
        async with store.lock:  # its queue is fair, so the last writes are stored first
            pass


if __name__ == "__main__":
    main(serve)
