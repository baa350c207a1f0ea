"""A throw-away PostgreSQL server behind a simulated network, on a simulated disk. It needs Linux and a C compiler.

The network is a proxy in a process of its own, which holds back everything that a client sends for a round trip. The
disk is a preloaded library that replaces each sync by a sleep, so the server's own group commit works as usual.
"""

import asyncio
import os
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from unittest.mock import patch

import psycopg

from tests.helpers.postgres import OwnServer

_DISK = """
#include <time.h>
int fsync(int file) {
    struct timespec left = {NANOSECONDS / 1000000000, NANOSECONDS % 1000000000};
    while (nanosleep(&left, &left)) {}
    return 0;
}
int fdatasync(int file) { return fsync(file); }
"""

_TIMER_LATENESS_SECONDS = 0.0005
"""The event loop rounds each timer up to a millisecond."""


@contextmanager
def distant_postgres(round_trip_seconds: float, sync_seconds: float, connections: int) -> Iterator[str]:
    """Yield the URL of a new server that admits so many connections."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="calliope-pg-")))
        disk, delay = folder / "disk.so", f"-DNANOSECONDS={round(sync_seconds * 1e9)}L"
        subprocess.run(["cc", "-shared", "-fPIC", delay, "-o", disk, "-xc", "-"], input=_DISK.encode(), check=True)
        disk.chmod(0o755)  # the server may run as another user
        server = OwnServer(folder / "data")
        with (server.folder / "postgresql.conf").open("a") as settings:
            settings.write(f"max_connections = {connections}\ncheckpoint_timeout = 1h\nport = 5432\n")
        with patch.dict(os.environ, LD_PRELOAD=str(disk)):
            server.start()
        stack.callback(server.stop)
        command = [sys.executable, "-m", __spec__.name, server.folder / ".s.PGSQL.5432", str(round_trip_seconds)]
        proxy = stack.enter_context(subprocess.Popen(command, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE))
        stack.callback(proxy.kill)
        yield f"postgresql://postgres@127.0.0.1:{int(proxy.stdout.readline())}/postgres"


def measured_delays(url: str) -> tuple[float, float]:
    """Return the median seconds of an empty statement, and of one that commits a row."""
    with psycopg.connect(url, autocommit=True) as connection:

        def seconds_of(statement: bytes) -> float:
            began = time.perf_counter()
            connection.execute(statement)
            return time.perf_counter() - began

        connection.execute("CREATE TABLE IF NOT EXISTS probe ()")
        trips = [seconds_of(b"SELECT") for _ in range(21)]
        commits = [seconds_of(b"INSERT INTO probe DEFAULT VALUES") for _ in range(21)]
    return median(trips), median(commits)


class _FromServer(asyncio.Protocol):
    def __init__(self, client: asyncio.Transport) -> None:
        self._client = client

    def data_received(self, data: bytes) -> None:
        if not self._client.is_closing():
            self._client.write(data)

    def connection_lost(self, _error: Exception | None) -> None:
        self._client.close()


class _FromClient(asyncio.Protocol):
    def __init__(self, socket_path: str, seconds: float) -> None:
        self._socket_path = socket_path
        self._seconds = seconds
        self._loop = asyncio.get_running_loop()
        self._server: asyncio.Transport | None = None
        self._held: deque[bytes] = deque()  # timers with equal times have no order

    def connection_made(self, client: asyncio.Transport) -> None:
        client.pause_reading()
        self._connecting = self._loop.create_task(self._connect(client))

    def data_received(self, data: bytes) -> None:
        self._held.append(data)
        self._loop.call_later(self._seconds, self._pass_on)

    def connection_lost(self, _error: Exception | None) -> None:
        self.data_received(b"")

    async def _connect(self, client: asyncio.Transport) -> None:
        self._server, _ = await self._loop.create_unix_connection(lambda: _FromServer(client), self._socket_path)
        client.resume_reading()

    def _pass_on(self) -> None:
        data = self._held.popleft()
        if self._server is None or self._server.is_closing():
            return
        if data:
            self._server.write(data)
        else:
            self._server.close()


async def _proxy(socket_path: str, round_trip_seconds: str) -> None:
    seconds = max(0.0, float(round_trip_seconds) - _TIMER_LATENESS_SECONDS)
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(lambda: _FromClient(socket_path, seconds), "127.0.0.1", 0, backlog=512)
    print(listener.sockets[0].getsockname()[1], flush=True)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(_proxy(*sys.argv[1:]))
