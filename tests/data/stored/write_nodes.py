"""Writes `nodes/`: journals of format 4, with chained entries, a guest's log and stored checksums, and a mark file."""

import gzip
import subprocess
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio

from calliope import Journal
from crdts import GCounter
from replication import Node
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres


@dataclass(frozen=True)
class Arrived:
    name: str


async def write(url: str, mark_file: Path) -> None:
    async with Node.open(url, replica_id="berlin", mark_file=mark_file) as node, Journal.open(url) as guest:
        for _ in range(3):
            await node.replicator.update("visits", GCounter, GCounter.increment)
        await guest.replicated_event_stream("guests", Arrived, replica_id="berlin", follows="observed").persist(
            Arrived("Zoë")
        )
        await anyio.sleep(3)  # the node notices the guest's entry
        await node.replicator.checkpoint()  # stores the checksums


if __name__ == "__main__":
    target = Path(__file__).with_name("nodes")
    target.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder:
        anyio.run(write, f"{folder}/node.db", target / "sqlite.mark")
        pack(Path(folder), target / "sqlite.tar.gz")
    with postgres.own_server() as database:
        anyio.run(write, postgres.url_of_schema(database.url, "node"), target / "postgres.mark")
        dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
        (target / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
    with nats.own_server() as server:
        anyio.run(write, f"{server.url}/node", target / "nats.mark")
        server.stop()
        pack(server.data, target / "nats.tar.gz")
