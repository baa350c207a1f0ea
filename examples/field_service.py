"""Technicians of two customers report their visits from tablets that are often offline. One hub serves both.

    python -m examples.field_service

Each customer is a space. The office keeps a view of the minutes worked for each of them. All tablets also read one
price list, which they cannot change. Then a tablet is lost, and the office locks it out.
"""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from calliope import ReadOnlyJournalError, RecordedEvent, UnknownEvent, event
from calliope.domain import Projection, SqlTransaction, SqlView
from crdts import LWWMap
from replication import Node, QuorumTimeoutError
from replication.spaces import Hub, Reader, Space

TABLE = "CREATE TABLE IF NOT EXISTS work (technician TEXT PRIMARY KEY, minutes INTEGER NOT NULL)"

PATIENCE_SECONDS = 60.0


@event("field.visited")
@dataclass(frozen=True)
class Visited:
    technician: str
    site: str
    minutes: int


@asynccontextmanager
async def office(space: Space) -> AsyncIterator[tuple[Projection[SqlTransaction], SqlView]]:
    """Keep the view of a space up to date while the space is open."""
    async with SqlView(space.folder / "work.db", TABLE) as view:
        work = Projection("work", space.node.journal, view)

        @work.on(Visited)
        def visited(record: RecordedEvent[Visited], rows: SqlTransaction) -> None:
            name, minutes = record.data.technician, record.data.minutes
            rows.write(t"""INSERT INTO work VALUES ({name}, {minutes})
                           ON CONFLICT (technician) DO UPDATE SET minutes = work.minutes + {minutes}""")

        async with work.running():
            yield work, view


@dataclass(frozen=True)
class Tablet:
    """What a tablet is given when it is set up."""

    folder: Path
    space: str
    name: str
    secret: str

    def open(self, *peers: str, kind: type[Node] = Node) -> Node:
        journal = self.folder / f"{self.space}-{self.name}.db"
        mark = self.folder / "cache" / f"{self.space}-{self.name}.mark"  # no backup may include this file
        mark.parent.mkdir(exist_ok=True)
        return kind.open(
            journal, replica_id=self.name, cluster=self.space, secret=self.secret, peers=peers, mark_file=mark
        )

    async def report(self, site: str, minutes: int) -> None:
        """Note a visit, without a network."""
        async with self.open() as node:
            visits = node.journal.replicated_event_stream("visits", Visited, follows="journal")
            await visits.persist(Visited(self.name, site, minutes))

    async def synchronize(self, address: str, seconds: float = PATIENCE_SECONDS) -> list[str]:
        """Exchange visits with the hub, and return the sites that this tablet knows."""
        async with self.open(address) as node:
            await node.wait_until_held(2, seconds)
            await node.replicator.find("any key", replicas=2, timeout=seconds)  # fetches all that the hub has
            visits = node.journal.replicated_event_stream("visits", Visited | UnknownEvent, follows="journal")
            return sorted(
                [visit.site if isinstance(visit, Visited) else "(update the app)" async for visit in visits.query()]
            )


async def show_work(hub: Hub, customer: str) -> None:
    async with hub.space(customer) as space:
        work, view = space.state
        await work.wait_for(await space.node.journal.head(), timeout=PATIENCE_SECONDS)
        print(f"minutes for {customer}:", dict(await view.fetch("SELECT * FROM work ORDER BY technician")))


async def show_prices(hub: Hub, tablet: Tablet) -> None:
    async with hub.space("prices") as prices:
        await prices.node.replicator.update("prices", LWWMap, lambda each: each.assign("filter", 12))
    async with tablet.open(hub.address, kind=Reader) as reader:
        print("prices:", (await reader.replicator.get("prices", LWWMap, 2, PATIENCE_SECONDS)).value)
        try:
            await reader.replicator.update("prices", LWWMap, lambda each: each.assign("filter", 1))
        except ReadOnlyJournalError as error:
            print(error)


async def main(folder: Path) -> None:
    async with Hub.open(folder / "hub", listen="127.0.0.1:0", running=office) as hub:

        async def set_up(space: str, name: str, *, reader: bool = False) -> Tablet:
            return Tablet(folder, space, name, await hub.registry.add_device(space, name, reader=reader))

        for space in ("acme", "zeta", "prices"):
            await hub.registry.add_space(space)
        ana, ben, cleo = await set_up("acme", "ana"), await set_up("acme", "ben"), await set_up("zeta", "cleo")
        for tablet, site, minutes in ((ana, "boiler", 30), (ben, "lift", 45), (cleo, "freezer", 20)):
            await tablet.report(site, minutes)
            print(tablet.name, "knows", await tablet.synchronize(hub.address))
        await show_prices(hub, await set_up("prices", "ana", reader=True))

        await hub.registry.revoke("acme", "ben")  # his tablet is lost
        await ben.report("invented", 600)
        try:
            await ben.synchronize(hub.address, seconds=1.0)
        except QuorumTimeoutError:
            print("ben is locked out")
        await show_work(hub, "acme")
        await show_work(hub, "zeta")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        anyio.run(main, Path(temporary))
