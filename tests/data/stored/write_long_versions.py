"""Write journals with long versions: bases on SQLite and PostgreSQL, and a note for each writer on NATS."""

import asyncio
import gzip
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal
from calliope.stores.nats.replica import notes
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres
from tests.integration.journals.long_versions_workload import persist

REQUESTS = [(caller, request) for request in range(4) for caller in range(3)]


async def write(url: str) -> None:
    async with Journal.open(url) as journal:
        for caller, request in REQUESTS:
            await persist(journal, 0, caller, request)


if __name__ == "__main__":
    notes.NOTE_BYTES_MAX = 3 * 1024  # so that three writers need notes of their own
    with TemporaryDirectory() as files, TemporaryDirectory() as name:
        folder = Path(name)
        asyncio.run(write(f"{files}/journal.db"))
        pack(Path(files), folder / "sqlite.tar.gz")
        with postgres.own_server() as database:
            asyncio.run(write(postgres.url_of_schema(database.url, "journal")))
            dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
            (folder / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
        with nats.own_server() as server:
            asyncio.run(write(f"{server.url}/journal"))
            server.stop()
            pack(server.data, folder / "nats.tar.gz")
        pack(folder, Path(__file__).with_name("long-versions-5.tar.gz"))
