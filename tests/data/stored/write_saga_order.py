"""Writes `saga-order-1.db.gz`: Lisbon's journal, with two events that Berlin's saga has not received by their times."""

import asyncio
import gzip
import tempfile
from pathlib import Path

from calliope import Journal
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.replication.homes.parcels import KEPT, Collected, Deposited, Texts, pickup, record

SAMPLE = Path(__file__).with_name("saga-order-1.db.gz")

YEAR_2020 = 1_577_836_800


async def write(path: Path) -> None:
    seconds, texts = 0, Texts()

    def clock() -> int:
        return (YEAR_2020 + seconds) * 1_000_000

    journal = Journal.open("memory://", clock=clock)
    async with (
        MemoryNetwork() as network,
        Node(journal, network.transport("berlin", address="berlin"), replica_id="berlin") as berlin,
    ):
        await record(berlin, Deposited("too late"), Deposited("in spite of its time"))
        seconds = 3 * KEPT
        await record(berlin, Collected("in spite of its time"))
        async with pickup(journal, texts, wall_clock=lambda: clock() + 3 * KEPT * 1_000_000).running():
            await until(lambda: "return" in texts.of("too late"))
            seconds = 1  # it was recorded in time, at a site that was cut off
            await record(berlin, Collected("too late"))
        async with Node.open(
            path, replica_id="lisbon", transport=network.transport("lisbon", address="lisbon"), peers=["berlin"]
        ) as lisbon:
            await lisbon.sync()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(write(sample := Path(temporary, "lisbon.db")))
        SAMPLE.write_bytes(gzip.compress(sample.read_bytes(), mtime=0))
