"""Writes `job-homes-1.db.gz`: Berlin's journal, with a single and a repeating job for each kind of home."""

import asyncio
import gzip
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

from calliope.domain import EVERY_SITE, Every, Once, Scheduler
from replication import Node

SAMPLE = Path(__file__).with_name("job-homes-1.db.gz")


async def write(path: Path) -> None:
    past = datetime(2020, 1, 1, tzinfo=UTC)
    async with (
        Node.open("memory://", replica_id="lisbon", listen="127.0.0.1:0") as lisbon,
        Node.open(path, replica_id="berlin", peers=[lisbon.address]) as berlin,
    ):
        await berlin.sync()
        scheduler = Scheduler(berlin.journal, "office", wall_clock=lambda: int(past.timestamp() * 1_000_000))
        for name, home in {"named": "berlin", "everywhere": EVERY_SITE}.items():
            await scheduler.schedule(f"single {name}", "work", Once(past), home=home)
            await scheduler.schedule(f"repeating {name}", "work", Every(timedelta(days=1)), home=home)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(write(journal := Path(temporary, "berlin.db")))
        SAMPLE.write_bytes(gzip.compress(journal.read_bytes(), mtime=0))
