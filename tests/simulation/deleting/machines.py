"""The machines of a story: a node on a journal that can be killed, saved and restored."""

import asyncio
import logging
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from calliope import Journal
from calliope.errors import JournalClosedError
from calliope.personal import KeyFile
from calliope.stores.memory import MemoryStore
from calliope.stores.notes import STAGED_ID
from replication import Node
from replication.testing.application.store import copy_of

LOG_READS_MAX = 3_000
"""Far more than one run of a node needs."""


@dataclass(frozen=True)
class Noted:
    text: str


class CrashingStore(MemoryStore):
    """Crashes its machine before a chosen call."""

    calls_left: int | None = None
    on_part: Callable[[], None] | None = None
    on_crash: Callable[[], None]
    log_reads = 0

    async def save_snapshot(self, snapshot):
        await super().save_snapshot(snapshot)
        if self.on_part and snapshot.snapshot_id == STAGED_ID:
            self.on_part()

    async def read_log(self, **arguments):
        self.log_reads += 1
        if self.log_reads == LOG_READS_MAX:  # in virtual time, no timeout would end that
            logging.getLogger("calliope").error("a node reads its log for ever")
            self.calls_left = 1
        return await super().read_log(**arguments)

    async def _turn(self):
        if self.calls_left is not None:
            self.calls_left -= 1
            if self.calls_left <= 0 and not self._closed:
                self.calls_left, self._closed = None, True
                self.on_crash()
        if self._closed:
            await asyncio.sleep(0.001)  # a dead process handles no error, so the cancellation must come first
        await super()._turn()


class Machine:
    """A replica through all its runs. Without a `place`, its journal is a `CrashingStore`.

    Attributes:
        place: the folder of a SQLite journal, or the URL of one on PostgreSQL.
        seen, gone: the texts that it has shown, and those of them that it has dropped.
        deleted: the texts that its own calls have certainly deleted.
    """

    def __init__(self, story, name: str, peers: list[str], place: Path | str | None) -> None:
        self.story, self.name, self.peers, self.place = story, name, peers, place
        self.node = self._task = self._backup = None
        self.store = CrashingStore() if place is None else None
        self.keys = KeyFile(":memory:") if story.has_application else None  # no backup contains it
        self.seen, self.gone, self.deleted, self.handles = set(), set(), set(), {}

    async def start(self) -> None:
        await self._ended()
        started, self._stopping, self.handles = asyncio.Event(), asyncio.Event(), {}

        async def run() -> None:
            async with self._opened() as self.node:
                started.set()
                await self._stopping.wait()

        self._task, waiting = asyncio.create_task(run()), asyncio.create_task(started.wait())
        await asyncio.wait([self._task, waiting], return_when=asyncio.FIRST_COMPLETED)
        if self._task.done():
            waiting.cancel()
            self._task.result()

    def _opened(self) -> Node:
        transport = self.story.network.transport(self.name, address=self.name)
        options = {"replica_id": self.name, "peers": self.peers, "settings": self.story.settings}
        if self.place is not None:
            url = self.place / "journal.db" if isinstance(self.place, Path) else self.place
            return Node.open(url, transport=transport, keys=self.keys, **options)
        store = self.store = copy_of(self.store)
        store.calls_left, store.on_part, store.on_crash, store.log_reads = None, None, lambda: self._crash(), 0

        async def opened() -> MemoryStore:
            return store

        keyring = self.keys and Journal.open("memory://", keys=self.keys).keyring
        return Node(Journal(opened, self.story.clock, keyring=keyring), transport, **options)

    async def stop(self, *, abruptly: bool = False) -> None:
        """Stop the node. On a store of its own, an abrupt stop is a cancellation."""
        self.node = None
        if self.store is not None:
            self.store.calls_left = None
            self.store._closed |= abruptly
        self._task.cancel() if abruptly else self._stopping.set()
        await self._ended()

    def disarm(self) -> None:
        if self.store is not None:
            self.store.calls_left = self.store.on_part = None

    async def save_or_restore(self, *, restores: bool) -> bool:
        """Make or restore a backup between two runs; return whether it did."""
        if isinstance(self.place, str) or (restores and self._backup is None):
            return False
        await self.stop()
        if self.place is None:
            self.store = self._backup = self._backup if restores else self.store
        else:
            self._backup = self.place.with_suffix(".backup")
            source, target = (self._backup, self.place) if restores else (self.place, self._backup)
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(source, target)
        if restores:
            self.seen, self.gone, self.deleted = set(), set(), set()
        await self.start()
        return True

    async def records(self, stream_id: str, *, skip_removed: bool = True) -> list:
        stream = self.node.journal.replicated_event_stream(stream_id, Noted)
        return await stream.records(skip_removed=skip_removed).run_collect()

    async def texts(self, *stream_ids: str) -> set[str]:
        return {record.data.text for stream_id in stream_ids for record in await self.records(stream_id)}

    def _crash(self) -> None:
        self.story.happened["crashes before a call of the store"] += 1
        self.node = None
        self._task.cancel()

    async def _ended(self) -> None:
        if self._task is not None:
            with suppress(asyncio.CancelledError, JournalClosedError):
                await self._task
