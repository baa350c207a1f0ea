"""The devices of `minimal_server.py`. A write is a row of 80 characters."""

import json
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import apsw
from aiohttp import ClientWebSocketResponse

from benchmarks.helpers.sync_systems import SocketDevice


class MinimalDevice(SocketDevice):
    async def greet(self, socket: ClientWebSocketResponse) -> int:
        return int(await socket.receive_bytes())

    def message(self, first: int, end: int) -> bytes:
        return json.dumps([(index + 1, "x" * 80) for index in range(first, end)]).encode()


class MinimalSystem:
    name = "minimal server"
    stores_first = True
    has_upkeep = False

    def arguments(self, folder: Path) -> list[str]:
        return ["-m", "benchmarks.peers.minimal_server", "--data", str(folder)]

    async def devices(self, folder: Path, tenants: Sequence[str], writes_max: int) -> list[MinimalDevice]:
        return [MinimalDevice(tenant) for tenant in tenants]

    async def stored_counts(self, folder: Path, tenants: Sequence[str]) -> list[int]:
        return [_stored_count(folder / f"{tenant}.db") for tenant in tenants]


def _stored_count(file: Path) -> int:
    with closing(apsw.Connection(str(file))) as database:
        return int(database.execute("SELECT count(*) FROM log").get)


SYSTEM = MinimalSystem()
