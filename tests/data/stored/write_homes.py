"""Writes `homes-1.db.gz`: Lisbon's journal, with its site, Berlin's claim of the mails, and a hall with two homes."""

import asyncio
import gzip
import tempfile
from pathlib import Path

from replication import Node
from tests.unit.replication.homes.box_office import projection, sell

SAMPLE = Path(__file__).with_name("homes-1.db.gz")


async def write(folder: Path) -> None:
    async with Node.open(folder / "lisbon.db", replica_id="lisbon") as lisbon:
        await sell(lisbon, "hall")
    async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin:
        await sell(berlin, "hall")
        await projection(berlin.journal, [], home="berlin").catch_up()
        async with Node.open(
            folder / "lisbon.db", replica_id="lisbon", peers=[berlin.address], local=["cache"]
        ) as node:
            await node.sync()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(write(Path(temporary)))
        SAMPLE.write_bytes(gzip.compress(Path(temporary, "lisbon.db").read_bytes(), mtime=0))
