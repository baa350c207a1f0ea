"""Write a replica with one receipt in a stored state and one in the log. Run it only for a new format."""

import asyncio
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from crdts import GCounter
from replication import Node


async def write(path: Path) -> None:
    async with Node.open(path, replica_id="anna") as node:
        await node.replicator.update("visits", GCounter, GCounter.increment, request_id="first")
        await node.replicator.checkpoint()
        await node.replicator.update("visits", GCounter, GCounter.increment, request_id="second")


if __name__ == "__main__":
    with TemporaryDirectory() as folder, tarfile.open(Path(__file__).with_name("request-ids-1.tar.gz"), "w:gz") as tar:
        asyncio.run(write(Path(folder, "anna")))
        tar.add(Path(folder, "anna"), "anna")
