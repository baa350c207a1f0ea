"""Workers that share one journal in virtual time. As on PostgreSQL, they commit their batches in turn."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import wraps
from inspect import Signature, signature

from calliope import ExpectedVersionError, Journal
from calliope.stores.memory.store import MemoryStore
from replication.testing.application.wall_clocks import WallClockLoop

COMMIT_SECONDS, READ_SECONDS = 0.003, 0.001

worker_name: ContextVar[object] = ContextVar("worker_name", default="client")


class Fleet(MemoryStore):
    """A store with a lock, and its workers.

    Attributes:
        slow: how long some commits take, by their number.
        frozen: the workers whose reads and writes wait.
        cut_off: the workers whose writes wait.
        commits: the number of all commits.
        event_commits: the number of those that tried to write events.
    """

    def __init__(self) -> None:
        super().__init__()
        self.slow: dict[int, float] = {}
        self.frozen: set[object] = set()
        self.cut_off: set[object] = set()
        self.commits = self.event_commits = self.appends = self.refused = self.reads = 0
        self.workers: dict[object, asyncio.Task] = {}
        self._lock = asyncio.Lock()
        self._lanes = defaultdict(asyncio.Lock)
        self._batches: dict[object, asyncio.Task] = {}
        self._with_events: set[asyncio.Task] = set()

    def journal(self) -> Journal:
        async def opened() -> Fleet:
            return self

        return Journal(opened)

    def start(self, work: Callable[[Journal], Awaitable[object]], *names: object) -> None:
        async def run(name: object) -> None:
            worker_name.set(name)
            async with self.journal() as journal:
                await work(journal)

        self.workers |= {name: asyncio.create_task(run(name)) for name in names}

    def stall(self, seconds: float) -> None:
        """Let the next commit keep the lock."""
        self.slow[self.commits] = seconds

    async def stop(self) -> None:
        self.frozen.clear()
        self.cut_off.clear()
        for task in self.workers.values():
            task.cancel()
        for outcome in await asyncio.gather(*self.workers.values(), return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    async def aclose(self) -> None:
        """Stay open for the other workers."""

    async def _commit(self, worker: object) -> None:
        async with self._lanes[worker]:
            await asyncio.sleep(1e-4)
            batch = self._batches.pop(worker)
            async with self._lock:
                self.commits += 1
                self.event_commits += batch in self._with_events
                await asyncio.sleep(self.slow.get(self.commits - 1, COMMIT_SECONDS))

    async def _wait_for_commit(self, *, has_events: bool) -> None:
        worker = worker_name.get()
        while worker in self.frozen | self.cut_off:  # noqa: ASYNC110 - tests change the sets
            await asyncio.sleep(0.5)
        if worker not in self._batches:
            self._batches[worker] = asyncio.create_task(self._commit(worker))
        if has_events:
            self._with_events.add(self._batches[worker])
        await asyncio.shield(self._batches[worker])


def _writing(name: str):
    async def write(self: Fleet, *arguments, **options):
        self.appends += "append" in name
        await self._wait_for_commit(has_events="append" in name)
        try:
            return await getattr(MemoryStore, name)(self, *arguments, **options)
        except ExpectedVersionError:
            self.refused += 1
            raise

    return write


def _reading(name: str):
    async def read(self: Fleet, *arguments, **options):
        self.reads += 1
        while worker_name.get() in self.frozen:  # noqa: ASYNC110 - tests change the sets
            await asyncio.sleep(0.5)
        await asyncio.sleep(READ_SECONDS)
        return await getattr(MemoryStore, name)(self, *arguments, **options)

    return read


for _name in ("append", "append_jointly", "save_snapshot", "delete_snapshots"):
    setattr(Fleet, _name, _writing(_name))
for _name in ("read_stream", "read_all", "read_since_snapshot", "stream", "load_snapshot", "snapshot_ids"):
    setattr(Fleet, _name, _reading(_name))


def in_seconds(seconds: float = 0) -> datetime:
    return datetime.fromtimestamp(time.time() + seconds, UTC)


def with_fleet(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run a test in virtual time, and give it a `Fleet` as `fleet`."""

    async def run(arguments) -> None:
        fleet = Fleet()
        try:
            async with asyncio.timeout(3_600):
                await test(**arguments, fleet=fleet)
        finally:
            await fleet.stop()

    @wraps(test)
    def plain(**arguments) -> None:
        loop = WallClockLoop()
        with loop.travelling(), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(run(arguments))

    plain.__signature__ = Signature([each for each in signature(test).parameters.values() if each.name != "fleet"])
    del plain.__wrapped__
    return plain
