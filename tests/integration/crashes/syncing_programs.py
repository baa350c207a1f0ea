"""The programs of `test_syncing.py`. Each runs in an empty folder, with `watched_syncs.c`."""

import asyncio
import errno
import sys
from dataclasses import dataclass
from typing import Annotated

from calliope import Journal, StorageError
from calliope.personal import Personal
from calliope.stores.sqlite import connection
from tests.integration.crashes.watched_syncs import variable

PATIENCE_SECONDS = 60


@dataclass
class Sold:
    cents: int


@dataclass
class Registered:
    person: str
    email: Annotated[str, Personal("person")]


async def until_held(commit: asyncio.Task) -> None:
    while not variable("is_held").value:
        assert not commit.done(), "the event loop did not run during the sync"
        await asyncio.sleep(0.001)


async def hold() -> None:
    is_held = variable("is_held")
    async with Journal.open("slow.db") as slow, Journal.open("other.db") as other:
        sales = slow.event_stream("sales", Sold)
        await sales.persist(Sold(1))
        variable("hold_next").value = PATIENCE_SECONDS
        held = asyncio.create_task(sales.persist(Sold(2)))
        await until_held(held)
        await other.event_stream("sales", Sold).persist(Sold(3))
        assert await sales.query().run_collect() == [Sold(1)]
        assert is_held.value
        assert not held.done()
        is_held.value = 0
        await held
        assert await sales.query().run_collect() == [Sold(1), Sold(2)]


async def hold_a_key() -> None:
    is_held = variable("is_held")
    async with Journal.open("shop.db", keys="keys.db") as journal:
        people = journal.event_stream("people", Registered)
        await people.persist(Registered("ada", "@"))
        variable("hold_next").value = PATIENCE_SECONDS
        held = asyncio.create_task(people.persist(Registered("grace", "@")))
        await until_held(held)
        read = asyncio.create_task(people.query().take(1).run_collect())
        await asyncio.wait([read], timeout=0.2)  # it asks for a key meanwhile
        assert is_held.value, "the reader stopped the event loop"
        is_held.value = 0
        await held
        assert await read == [Registered("ada", "@")]


async def fail() -> None:
    async with Journal.open("shop.db") as journal:
        sales = journal.event_stream("sales", Sold)
        await sales.persist(Sold(0))
        for number in (errno.EIO, errno.ENOSPC):
            variable("fail_next").value = number
            try:
                await sales.persist(Sold(number), event_id=str(number))
            except StorageError as error:
                print(error)
            await sales.persist(Sold(number), event_id=str(number))
        assert await sales.query().run_collect() == [Sold(0), Sold(errno.EIO), Sold(errno.ENOSPC)]


async def write() -> None:
    variable("listing").value = sys.stdout.fileno()
    connection.CHECKPOINT_PAGES = 8
    for durability in ("full", "relaxed", "full"):
        async with Journal.open("shop.db", durability=durability) as journal:
            for cents in range(10):
                await journal.event_stream("sales", Sold).persist(Sold(cents))


async def write_without_descriptors() -> None:
    sys.modules["calliope.stores.sqlite.files.syncing"].identity_of = lambda _: None
    await write()


async def serve() -> None:
    from replication import Node  # these imports take longer than the other programs
    from replication.records import Records
    from replication.spaces import Hub

    variable("listing").value = sys.stdout.fileno()
    connection.CHECKPOINT_PAGES = 8
    async with Hub.open("hub", listen="127.0.0.1:0", keys=True, marks=".") as hub:
        await hub.registry.add_space("acme")
        login = {"cluster": "acme", "replica_id": "till", "secret": await hub.registry.add_device("acme", "till")}
        for person in ("ada", "grace"):
            async with (
                Node.open(
                    "till.db", peers=[hub.address], keys="keys.db", mark_file="till.mark", local=["guests"], **login
                ) as till,
                Records.open(till, "till.index") as records,
            ):
                sales = await records.collection("sales", Sold)
                await sales.delete(await sales.insert(Sold(1)))
                await sales.find()
                await till.journal.event_stream("guests", Registered).persist(Registered(person, "@"))
                people = till.journal.replicated_event_stream(
                    "people", Registered, replica_id="till", follows="observed"
                )
                await people.persist(Registered(person, "@"))
                await till.journal.forget(person)
                await till.sync(PATIENCE_SECONDS)
        await hub.registry.revoke("acme", "till")
        await hub.registry.delete_space("acme")


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]]())
