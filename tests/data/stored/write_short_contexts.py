"""Write a replica whose key has rows, and whose log ends with a short context. Run it only for a new format."""

import asyncio
import shutil
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from crdts import ORSet
from replication import Node


async def write(path: Path) -> None:
    for start in range(1, 4):
        async with Node.open(path, replica_id="anna") as node:
            await node.replicator.update("cart", ORSet, lambda cart, start=start: cart.add(start))
            await node.replicator.checkpoint()
            if start == 3:
                await node.replicator.update("cart", ORSet, lambda cart: cart.remove(1))
        shutil.move(shutil.copy(path, path.with_name("copy")), path)  # a copy begins a new log


if __name__ == "__main__":
    with (
        TemporaryDirectory() as folder,
        tarfile.open(Path(__file__).with_name("short-contexts-2.tar.gz"), "w:gz") as tar,
    ):
        asyncio.run(write(Path(folder, "anna")))
        tar.add(Path(folder, "anna"), "anna")
