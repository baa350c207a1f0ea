"""Writes `type-index-1.db.gz`: a journal file whose first two parts are in the index of types."""

import asyncio
import gzip
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal, UntypedEvent


async def write(path: Path) -> None:
    async with Journal.open(path) as journal:
        stream = journal.event_stream("all", UntypedEvent)
        for name in ("Rare", "Rare", "Common"):
            await stream.persist([UntypedEvent("Common", 0)] * 700)
            await stream.persist(UntypedEvent(name, 0))


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        asyncio.run(write(Path(folder, "journal.db")))
        packed = gzip.compress(Path(folder, "journal.db").read_bytes(), mtime=0)
        Path(__file__).with_name("type-index-1.db.gz").write_bytes(packed)
