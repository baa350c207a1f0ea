"""Writes `progress-marks-1.db.gz`: Lisbon's journal, with the marks of a projection and a receptor of Berlin.

Berlin has handled the sales "done" and "parked", except for one text, and not the sale "open". Lisbon has taken over
the projection. Its own receptor has started with `after="now"` before it got any sale, and just before "open".
"""

import asyncio
import gzip
import tempfile
from pathlib import Path

from replication import Node
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import projection, receptor, sell, texts

SAMPLE = Path(__file__).with_name("progress-marks-1.db.gz")


async def write(folder: Path) -> None:
    async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin:
        for name in ("done", "parked"):
            await sell(berlin, name)
        await projection(berlin.journal, [], home="berlin").catch_up()
        async with texts(berlin, sent := [], failing=["parked buyer"]).running():
            await until(lambda: len(sent) == 3)
        async with Node.open(folder / "lisbon.db", replica_id="lisbon", listen="127.0.0.1:0") as lisbon:
            async with receptor(lisbon.journal, [], home="lisbon", after="now").running():
                pass
            await sell(berlin, "open")
            lisbon.add_peer(berlin.address)
            await lisbon.sync()
            await projection(lisbon.journal, [], home="lisbon").take_over(resume=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(write(Path(temporary)))
        SAMPLE.write_bytes(gzip.compress(Path(temporary, "lisbon.db").read_bytes(), mtime=0))
