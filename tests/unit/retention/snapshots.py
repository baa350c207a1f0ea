"""Replicas without a network whose aggregates have snapshots, and whose archives tests can take away."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from calliope import Journal
from calliope.domain import Repository, all_stand
from calliope.retention.replicated.mover import LogMover
from calliope.retention.snapshots.record import SharedSnapshot
from calliope.retention.snapshots.stream import newest_snapshots
from calliope.retention.stream_ends import last_removed
from tests.unit.retention.journals import Site
from tests.unit.retention.replicas import CHAT, Said, entries_in, log_of


def chats_of(journal: Journal, replica_id: str, decider=CHAT, **options) -> Repository:
    options = {"state_type": tuple[str, ...], "snapshot_every": 2, "conflict_policy": all_stand, **options}
    return Repository(journal, decider, Said, replica_id=replica_id, **options)


async def snapshots_in(journal: Journal, stream_id: str = "chat") -> list[SharedSnapshot]:
    """Return the snapshots that the journal itself has, the last one first."""
    return [snapshot async for snapshot in newest_snapshots(journal.store, stream_id, 1_000)]


class Replica(Site):
    """`journal` has the archive; `alone` is the same journal without it."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name

    async def open(self, stack: AsyncExitStack) -> Replica:
        self.journal = await stack.enter_async_context(self.whole())
        self.alone = await stack.enter_async_context(self.bare())
        self.log = await log_of(self.journal)
        self.journal.reader.log_mover = LogMover(self.store, self.log, lambda: self.store.vector)
        return self

    async def say(self, texts, stream_id: str = "chat", **options) -> None:
        chats = chats_of(self.journal, self.name, **options)
        for text in texts:
            await chats.execute(stream_id, text)

    async def loaded(self, *, with_archive: bool = False, **options) -> str:
        chats = chats_of(self.journal if with_archive else self.alone, self.name, **options)
        return "".join((await chats.load("chat")).state)

    async def is_archived(self, stream_id: str) -> bool:
        return await last_removed(self.store, stream_id, "replicated") is not None

    async def take_from(self, origin: Replica, entry_count: int | None = None) -> None:
        await self.store.receive((await entries_in(origin.log, self.store.vector, 100_000))[:entry_count])


@asynccontextmanager
async def replicas_named(*names: str) -> AsyncIterator[list[Replica]]:
    async with AsyncExitStack() as stack:
        yield [await Replica(name).open(stack) for name in names]
