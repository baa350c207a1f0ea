"""Stories for the recipes that keep progress. Two workers run the same loop, and are cancelled and started again."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from itertools import count
from types import ModuleType

from calliope import Journal
from calliope.stores.memory import MemoryStore
from replication.testing.application.store import copy_of
from tests.simulation.recipes.world import Story

PAUSES = (0.001, 0.02, 0.06, 0.3)


@asynccontextmanager
async def two_workers(
    story: Story, work: Callable[[], Awaitable[None]], *failures: type[Exception]
) -> AsyncIterator[None]:
    """Run two workers during the block. A supervisor cancels them at random times, and restarts them after failures."""

    async def supervise() -> None:
        while True:
            try:
                async with asyncio.timeout(story.random.choice(PAUSES) * 5):
                    await work()
            except (TimeoutError, *failures) as error:
                story.happened[type(error).__name__] += 1
            await asyncio.sleep(story.random.choice(PAUSES))

    async with asyncio.TaskGroup() as tasks:
        workers = [tasks.create_task(supervise()) for _ in range(2)]
        yield
        for worker in workers:
            worker.cancel()


async def read_model_story(story: Story, shop: ModuleType) -> None:
    ordered: list[str] = []

    async def follow() -> None:
        with closing(sqlite3.connect(story.folder / "view.db")) as db:
            db.execute("PRAGMA synchronous = OFF")
            await shop.follow(journal, db)

    def items() -> list[str]:
        with closing(sqlite3.connect(story.folder / "view.db")) as db:
            return [name for (name,) in db.execute("SELECT name FROM item ORDER BY rowid")]

    async with Journal.open("memory://") as journal:
        async with two_workers(story, follow, RuntimeError):
            for step in range(30):
                names = [f"{step}-{number}" for number in range(story.random.choice([1, 1, 3, 20, 600]))]
                await journal.event_stream(f"order-{step % 3}", shop.Ordered).persist([*map(shop.Ordered, names)])
                ordered += names
                await story.sleep(story.random.choice(PAUSES))
            await story.sleep(10)
        story.check(items() == ordered, "the read model has each event once, in order")


async def export_story(story: Story, shop: ModuleType) -> None:
    amounts, send = count(), shop.send

    async def send_slowly(batch):
        await asyncio.sleep(story.random.choice(PAUSES))  # so that batches overtake each other
        before = dict(shop.warehouse)
        exported = await send(batch)
        story.check(before.items() <= shop.warehouse.items(), "no payment gets the key of another")
        return exported

    async def opened() -> MemoryStore:
        return store

    shop.send, shop.warehouse = send_slowly, {}
    store = backup = MemoryStore()
    for _day in range(5):
        if story.random.random() < 0.4:
            story.happened["restore"] += 1
            store = backup
        store = copy_of(store)
        async with Journal(opened) as journal:
            async with two_workers(story, lambda journal=journal: shop.export(journal)):
                for _ in range(4):
                    payments = [shop.Paid(next(amounts)) for _ in range(story.random.choice([1, 30, 450]))]
                    await journal.event_stream("payments", shop.Paid).persist(payments)
                    await story.sleep(story.random.choice(PAUSES))
            if story.random.random() < 0.5:
                await shop.export(journal)
                paid = {record.data.cents async for record in journal.records(types=shop.Paid)}
                story.check(paid <= set(shop.warehouse.values()), "the warehouse gets every payment")
        if story.random.random() < 0.4:
            backup = store
    story.check(len(set(shop.warehouse.values())) == len(shop.warehouse), "a repeated payment has the same key")
