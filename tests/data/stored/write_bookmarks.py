"""Writes `bookmarks-1.db.gz`: a journal whose snapshot "bookmarks" has a text of each form, from reads of its tag."""

import asyncio
import gzip
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal, Query, UntypedEvent


async def write(path: Path) -> None:
    async def bookmark(limit: int | None) -> str:
        return (await journal.read(Query(tags="seat"), limit=limit, event_type=UntypedEvent)).bookmark

    async with Journal.open(path) as journal:
        for stream_id in ("ada", "ben", "cem", "dan"):
            await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Booked", 1), tags="seat")
        texts = [await bookmark(2)]
        await journal.delete_stream("ada")
        texts += [await bookmark(2), await bookmark(None)]
        await journal.snapshots.save_snapshot("bookmarks", texts, sequence_number=1)


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        asyncio.run(write(Path(folder, "journal.db")))
        packed = gzip.compress(Path(folder, "journal.db").read_bytes(), mtime=0)
        Path(__file__).with_name("bookmarks-1.db.gz").write_bytes(packed)
