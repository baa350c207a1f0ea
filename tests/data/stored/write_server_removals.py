"""Writes `removals/`: journals of PostgreSQL format 3 and NATS format 2, with summaries and removed events."""

import asyncio
import gzip
import subprocess
from contextlib import aclosing
from pathlib import Path

from msgspec.structs import replace

from calliope.stores.nats import NatsStore
from calliope.stores.postgres import PostgresStore
from calliope.testing.requests import PAYLOAD, append_of
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres


async def write(store_type: type[NatsStore | PostgresStore], url: str) -> None:
    async with aclosing(await store_type.open(url)) as store:
        await store.append(append_of("whole", type="Rare", tags=("red",), timestamp=5))
        for _ in range(2_100):  # one block on NATS has only these
            await store.append(append_of("deleted", PAYLOAD, PAYLOAD))
        for _ in range(3):
            await store.append(append_of("shortened"))
        await store.append(replace(append_of("late"), starts_after=7))
        await asyncio.sleep(10)  # summaries are written in the background
        await store.remove_events("shortened", through=2)
        await store.delete_stream("deleted")


if __name__ == "__main__":
    target = Path(__file__).with_name("removals")
    target.mkdir(exist_ok=True)
    with postgres.own_server() as database:
        asyncio.run(write(PostgresStore, postgres.url_of_schema(database.url, "journal")))
        dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
        (target / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
    with nats.own_server() as server:
        asyncio.run(write(NatsStore, f"{server.url}/journal"))
        server.stop()
        pack(server.data, target / "nats.tar.gz")
