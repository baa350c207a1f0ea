"""Write a replica with two keys of sealed logs: one seal is a stored state, and one is only in the log."""

import asyncio
import gzip
from pathlib import Path
from tempfile import TemporaryDirectory

from crdts import GCounter
from replication import Node


async def write(path: Path) -> None:
    async with Node.open(path, replica_id="anna", listen="127.0.0.1:0") as anna:
        for name in ("ben", "cleo"):
            await anna.replicator.checkpoint()
            async with Node.open("memory://", replica_id=name, peers=[anna.address]) as node:
                await node.replicator.update(f"visits/{name}", GCounter, GCounter.increment, replicas=2)
                await node.leave()


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        journal = Path(folder, "journal.db")
        asyncio.run(write(journal))
        Path(__file__).with_name("seals-1.db.gz").write_bytes(gzip.compress(journal.read_bytes()))
