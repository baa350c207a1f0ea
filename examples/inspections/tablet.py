"""What the screens of a tablet call."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from examples.inspections.inspection import Inspection, inspections_in
from examples.inspections.photos import Photos, Storage
from replication import Node
from replication.records import Collection, Records


@dataclass(frozen=True)
class Tablet:
    records: Records
    inspections: Collection[Inspection]
    photos: Photos

    async def lines(self) -> list[str]:
        """Return the list of inspections. One is synced when the hub has its changes, and the storage its photos."""
        found = await self.inspections.find(order_by="due", limit=50)
        unsynced, waiting = await self.inspections.unsynced(), self.photos.waiting()
        return [
            f"{each.site}: {each.status}" + (" (not yet synced)" if key in unsynced or each.photos & waiting else "")
            for key, each in found.items()
        ]

    async def attach(self, inspection_id: str, photo: bytes) -> None:
        digest = await self.photos.add(photo)  # first, so that no record names a photo that a kill has lost
        async with self.inspections.edit(inspection_id) as inspection:
            inspection.photos.add(digest)

    async def sync(self) -> None:
        """Raise `QuorumTimeoutError` without the hub, and `OSError` without the storage."""
        await self.records.sync()
        await self.photos.upload()


@asynccontextmanager
async def opened(folder: Path, name: str, secret: str, storage: Storage, *peers: str) -> AsyncIterator[Tablet]:
    photos = Photos(folder / name, storage)
    node = Node.open(folder / name / "journal.db", cluster="acme", replica_id=name, secret=secret, peers=peers)
    async with node, Records.open(node, folder / name / "index.db") as records:
        yield Tablet(records, await inspections_in(records), photos)
