"""Write a replica that has forgotten two keys and has written one of them again. Run it only for a new format."""

import asyncio
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from crdts import GCounter, ORSet
from replication import Node
from tests.integration.nodes.forgetting import until_stored


async def write(path: Path) -> None:
    async with Node.open(path, replica_id="anna") as node:
        await node.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        await node.replicator.update("visits", GCounter, lambda visits: visits.increment(100))
        for key in ("cart", "visits"):
            await node.replicator.delete(key)
        await until_stored(node)
        for amount in (1, 2):
            await node.replicator.update("visits", GCounter, lambda visits, amount=amount: visits.increment(amount))


if __name__ == "__main__":
    with (
        TemporaryDirectory() as folder,
        tarfile.open(Path(__file__).with_name("forgotten-keys-1.tar.gz"), "w:gz") as tar,
    ):
        asyncio.run(write(Path(folder, "anna")))
        tar.add(Path(folder, "anna"), "anna")
