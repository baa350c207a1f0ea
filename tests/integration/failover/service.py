"""A service that must survive every fault: a node, and two workers with a view, a saga and a live reader each."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count

from calliope import Journal, JournalBusyError, RecordedEvent, StorageError, event
from calliope.domain import (
    EVERY_SITE,
    Complete,
    Decider,
    Effect,
    Process,
    ProcessManager,
    Projection,
    Repository,
    Send,
    SqlView,
)
from calliope.domain.reacting.outages import Outages
from crdts import GSet
from replication import Node
from tests.helpers.waiting import until

PATIENCE_SECONDS = 180.0
"""How long the service may stand still before it counts as stuck. Elections are slow on a busy machine."""

PAUSE_SECONDS = 0.2
"""Between two writes of one caller. The test is about faults, not about load."""

AHEAD = 10
"""How many orders may wait for their bills. Without this limit, the saga falls behind for ever on a busy machine."""


@event("failover-ordered")
@dataclass(frozen=True)
class Ordered:
    order_id: str


@event("failover-billed")
@dataclass(frozen=True)
class Billed:
    order_id: str


@event("failover-bill")
@dataclass(frozen=True)
class Bill:
    order_id: str


def react(_state: int, ordered: Ordered) -> Sequence[Effect]:
    return [Send(Bill(ordered.order_id), to="bills"), Complete()]


BILLING = Process[int, Ordered](0, lambda record: record.data.order_id, react, lambda state, _: state + 1)
BILLS = Decider[int, Bill, Billed](0, lambda command, _: Billed(command.order_id), lambda state, _: state + 1)


@dataclass
class Worker:
    """One connection to the journal, as a process of the service has it."""

    name: str
    journal: Journal
    view: SqlView
    acknowledged: list[str] = field(default_factory=list)
    seen: list[RecordedEvent[Ordered]] = field(default_factory=list)

    async def order(self, order_id: str) -> None:
        await self.journal.event_stream("orders", Ordered).persist(Ordered(order_id), event_id=order_id)

    async def follow(self) -> None:
        async for record in self.journal.event_stream("orders", Ordered).live_records():
            self.seen.append(record)

    async def rows(self) -> list[str]:
        rows = await Outages("a reader").through(lambda: self.view.fetch("SELECT id FROM orders ORDER BY position"))
        return [order_id for (order_id,) in rows]

    async def bills(self) -> list[str]:
        bills = await Outages("a reader").through(self.journal.event_stream("bills", Billed).query().run_collect)
        return [bill.order_id for bill in bills]


class Service:
    """The running parts, and what their callers were told."""

    def __init__(self, workers: list[Worker], node: Node, peer: Node) -> None:
        self.workers, self.node, self.peer = workers, node, peer
        self.noted: list[str] = []
        self.billed: list[str] = []
        self.is_stopping = False

    async def order(self, worker: Worker, order_id: str) -> None:
        async def has_room() -> bool:
            return sum(len(each.acknowledged) for each in self.workers) < len(self.billed) + AHEAD

        await until(has_room, seconds=PATIENCE_SECONDS, pause=0.3)
        await worker.order(order_id)

    async def follow_bills(self) -> None:
        async for bill in self.workers[-1].journal.event_stream("bills", Billed).live_query():
            self.billed.append(bill.order_id)

    async def note(self, name: str) -> None:
        await self.node.replicator.update("notes", GSet[str], lambda notes: notes.add(name))

    async def keep_calling(self, name: str, write: Callable[[str], Awaitable[None]], acknowledged: list[str]) -> None:
        """Write one request after another. Repeat each until it is acknowledged, as the manual says."""
        numbers = count()
        request = f"{name}-{next(numbers)}"
        while True:
            try:
                await write(request)
            except StorageError, JournalBusyError:
                pass
            else:
                acknowledged.append(request)
                if self.is_stopping:
                    return
                request = f"{name}-{next(numbers)}"
            await asyncio.sleep(PAUSE_SECONDS)

    async def goes_on(self) -> None:
        """Return when writes that began after this call have reached every part."""
        lists = [self.noted, *(worker.acknowledged for worker in self.workers)]
        wanted = [len(each) + 2 for each in lists]  # the next one may have been stored already

        async def have_written() -> bool:
            return all(len(each) >= length for each, length in zip(lists, wanted, strict=True))

        await until(have_written, seconds=PATIENCE_SECONDS, pause=0.3)
        await self._have_arrived()

    async def check(self) -> None:
        """Check the final state, after all callers have ended."""
        await self._have_arrived()
        stored = await self.workers[0].journal.event_stream("orders", Ordered).records().run_collect()
        order_ids = [record.data.order_id for record in stored]
        assert Counter(order_ids) == Counter(each for worker in self.workers for each in worker.acknowledged)
        for worker in self.workers:
            assert [(each.position, each.data) for each in worker.seen] == [
                (each.position, each.data) for each in stored
            ]
            assert await worker.rows() == order_ids
            assert await worker.bills() == self.billed
        assert Counter(self.billed) == Counter(order_ids)
        for node in (self.node, self.peer):
            assert await notes_of(node) == set(self.noted)

    async def _have_arrived(self) -> None:
        order_ids, notes = {each for worker in self.workers for each in worker.acknowledged}, set(self.noted)

        async def are_everywhere() -> bool:
            found = [[record.data.order_id for record in worker.seen] for worker in self.workers]
            found += [self.billed, *[await worker.rows() for worker in self.workers]]
            return all(map(order_ids.issubset, found)) and notes <= await notes_of(self.peer)

        await until(are_everywhere, seconds=PATIENCE_SECONDS, pause=0.3)


async def notes_of(node: Node) -> set[str]:
    return set((await node.replicator.get("notes", GSet[str])).value)


async def _started(stack: AsyncExitStack, name: str, url: str, database: object) -> Worker:
    journal = await stack.enter_async_context(Journal.open(url))
    table = "CREATE TABLE IF NOT EXISTS orders (position BIGINT, id TEXT)"  # no key, so that a repetition shows
    view = await stack.enter_async_context(SqlView(database, table))
    projection = Projection("orders", journal, view)
    projection.on(Ordered)(
        lambda record, rows: rows.write("INSERT INTO orders VALUES (:p, :i)", p=record.position, i=record.data.order_id)
    )
    deliver = Repository(journal, BILLS, Billed).execute
    saga = ProcessManager(journal, "billing", BILLING, events=Ordered, commands=Bill, deliver=deliver, home=EVERY_SITE)
    await stack.enter_async_context(projection.running())
    await stack.enter_async_context(saga.running())
    return Worker(name, journal, view)


@asynccontextmanager
async def running_service(url: str, database: object) -> AsyncIterator[Service]:
    """Run the service during a block, and then check what it has stored. A part that fails ends the block."""
    async with AsyncExitStack() as stack:
        peer = await stack.enter_async_context(Node.open("memory://", replica_id="peer", listen="127.0.0.1:0"))
        node = await stack.enter_async_context(Node.open(url, replica_id="node", peers=[peer.address], local=[""]))
        workers = [await _started(stack, name, url, database) for name in ("anna", "ben")]
        service = Service(workers, node, peer)
        async with asyncio.TaskGroup() as tasks:
            readers = [tasks.create_task(worker.follow()) for worker in workers]
            readers.append(tasks.create_task(service.follow_bills()))
            callers = [
                tasks.create_task(service.keep_calling(each.name, partial(service.order, each), each.acknowledged))
                for each in workers
            ]
            callers.append(tasks.create_task(service.keep_calling("note", service.note, service.noted)))
            await service.goes_on()
            yield service
            service.is_stopping = True
            async with asyncio.timeout(PATIENCE_SECONDS):
                await asyncio.gather(*callers)
            await service.check()
            for reader in readers:
                reader.cancel()
