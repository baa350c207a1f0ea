"""What the screens of a tablet call."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from examples.inspections.inspection import Inspection, inspections_in
from replication import Node
from replication.records import Collection, Records


@dataclass(frozen=True)
class Tablet:
    node: Node
    records: Records
    inspections: Collection[Inspection]

    async def lines(self) -> list[str]:
        """Return the list of inspections. One is synced when the hub has its changes and its photos."""
        found = await self.inspections.find(order_by="due", limit=50, skip_unreadable=True)
        unsynced = await self.inspections.unsynced()
        return [
            f"{each.site}: {each.status}" + (" (not yet synced)" if key in unsynced else "")
            for key, each in found.items()
        ]

    async def attach(self, inspection_id: str, photo: bytes) -> None:
        file = await self.node.files.add(photo)
        async with self.inspections.edit(inspection_id) as inspection:
            inspection.photos.append(file)

    async def sync(self) -> None:
        """Raise `QuorumTimeoutError` without the hub."""
        await self.records.sync()


@asynccontextmanager
async def opened(folder: Path, name: str, secret: str, *peers: str) -> AsyncIterator[Tablet]:
    (folder / name).mkdir(exist_ok=True)
    (folder / "cache").mkdir(exist_ok=True)  # for the mark file, which no backup may include
    journal, mark = folder / name / "journal.db", folder / "cache" / f"{name}.mark"
    node = Node.open(journal, cluster="acme", replica_id=name, secret=secret, peers=peers, mark_file=mark)
    async with node, Records.open(node, folder / name / "index.db") as records:
        yield Tablet(node, records, await inspections_in(records))
