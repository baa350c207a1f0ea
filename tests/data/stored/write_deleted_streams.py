"""Write a journal that has deleted the stream of a row, and a backup of the outbox that still has the row.

Run `python -m tests.data.stored.write_deleted_streams deleted-streams-1` only for a new format.
"""

import asyncio
import gzip
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal
from tests.helpers.outboxes import Shop


async def relay_and_delete(shop: Shop, path: Path) -> None:
    async with Journal.open(path) as journal:
        await shop.relay(journal).catch_up()
        await journal.delete_stream("order-1")


if __name__ == "__main__":
    sample = Path(__file__).with_name(sys.argv[1])
    with TemporaryDirectory() as folder:
        shop = Shop(Path(folder, "shop.db"))
        shop.add("order-1", 1)
        with closing(sqlite3.connect(shop.path)) as connection:
            sample.with_suffix(".sql").write_text("\n".join([*connection.iterdump(), ""]))
        asyncio.run(relay_and_delete(shop, Path(folder, "journal.db")))
        sample.with_suffix(".db.gz").write_bytes(gzip.compress(Path(folder, "journal.db").read_bytes(), mtime=0))
