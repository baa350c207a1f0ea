"""A minimal group commit in asyncio: the limit for a journal with many callers.

It does only what each such journal must do. It encodes an event, numbers it, adds a checksum, commits in another
thread, and wakes the caller. It checks nothing, tells no reader, and handles no error or cancellation. The table and
the settings are those of `raw_sqlite.py`.
"""

import asyncio
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from zlib import crc32

import apsw
import msgspec

from benchmarks.helpers.ordering import ItemAdded, item
from benchmarks.peers import raw_sqlite

_encode = msgspec.msgpack.Encoder().encode

Request = tuple[int, int, bytes, "asyncio.Future[int]"]
"""The stream, the time, the encoded event, and the future that its caller awaits."""


class GroupCommit:
    """Commits together all events that arrive during the previous commit."""

    def __init__(self, connection: apsw.Connection, thread: ThreadPoolExecutor) -> None:
        self._connection = connection
        self._thread = thread
        self._loop = asyncio.get_running_loop()
        self._gathering: list[Request] = []
        self._committing: asyncio.Task[None] | None = None
        self._position = 0
        self._versions = defaultdict[int, int](int)

    def persist(self, stream: int, event: ItemAdded) -> asyncio.Future[int]:
        """Return a future that gives the event's position when the event is durable."""
        written = self._loop.create_future()
        self._gathering.append((stream, time.time_ns() // 1000, _encode(event), written))
        if self._committing is None:
            self._committing = self._loop.create_task(self._commit_all())
        return written

    async def _commit_all(self) -> None:
        while self._gathering:
            batch, self._gathering = self._gathering, []
            first = self._position + 1
            await self._loop.run_in_executor(self._thread, self._commit, batch)
            for position, request in enumerate(batch, first):
                request[3].set_result(position)
        self._committing = None

    def _commit(self, batch: list[Request]) -> None:
        rows, versions = [], self._versions
        for position, (stream, timestamp, payload, _) in enumerate(batch, self._position + 1):
            version = versions[stream] = versions[stream] + 1
            rows.append((stream, position, version, 1, timestamp, None, payload, crc32(payload)))
        raw_sqlite.commit(self._connection, rows)
        self._position += len(rows)


async def persist_concurrently(folder: Path, *, callers: int, streams: int, count: int) -> float:
    """Let callers persist, each awaiting its own event before the next; return events per second."""
    with closing(raw_sqlite.with_apsw(folder / "raw.db")) as connection, ThreadPoolExecutor(1) as thread:
        raw_sqlite.create(connection)
        journal = GroupCommit(connection, thread)
        events = [item(number) for number in range(-(-count // callers))]

        async def call(stream: int) -> None:
            for event in events:
                await journal.persist(stream, event)

        began = time.perf_counter()
        async with asyncio.TaskGroup() as tasks:
            for caller in range(callers):
                tasks.create_task(call(caller % streams))
        return len(events) * callers / (time.perf_counter() - began)
