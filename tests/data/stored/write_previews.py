"""Writes `previews/`. Run it with release 0.2.4, whose newcomers merge small states before a large one has arrived.

Anna has two small keys and a large one; `anna-backup.db` is from before most of them. Zoe previews the small keys,
loses the connection, and writes. Her journal is `node` on each store. Yann does the same, and then gets his snapshot.
"""

import asyncio
import gzip
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from crdts import GCounter, ORSet
from replication import Node, Settings, wire
from replication.core.messages import Piece
from replication.transports.memory import MemoryConnection, MemoryNetwork
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres

SETTINGS = Settings(gossip_interval_seconds=0.02, resend_after_seconds=0.5, batch_bytes=500, piece_bytes=1000)
CATALOGUE = {f"{number:0100}" for number in range(200)}


@dataclass(frozen=True)
class Arrived:
    name: str


def node_on(network: MemoryNetwork, url: Path | str, name: str, *peers: str) -> Node:
    transport = network.transport(name, address=name)
    return Node.open(url, replica_id=name, transport=transport, peers=peers, settings=SETTINGS)


async def write_source(folder: Path) -> None:
    async with Node.open(folder / "anna.db", replica_id="anna") as anna:
        await anna.replicator.update("visits", GCounter, GCounter.increment)
    shutil.copy(folder / "anna.db", folder / "anna-backup.db")
    async with Node.open(folder / "anna.db", replica_id="anna") as anna:
        await anna.replicator.update("basket", ORSet, lambda basket: [basket.add(item) for item in ("milk", "tea")])
        await anna.replicator.update("catalogue", ORSet, lambda items: [items.add(item) for item in CATALOGUE])
        await anna.replicator.update("visits", GCounter, lambda visits: visits.increment(3))
        await anna.replicator.checkpoint()
        await anna.journal.store.forget_operations(through=anna.journal.store.checkpoint)


async def write_newcomer(source: Path, url: Path | str, name: str) -> None:
    is_stuck, send = asyncio.Event(), MemoryConnection.send

    async def send_some_pieces(connection: MemoryConnection, data: bytes) -> None:
        if isinstance(message := wire.decode(data), Piece) and message.offset > 9000:
            is_stuck.set()
        else:
            await send(connection, data)

    with TemporaryDirectory() as folder:
        copy = shutil.copy(source, folder)
        async with MemoryNetwork() as network, node_on(network, url, name) as node:
            with patch.object(MemoryConnection, "send", send_some_pieces):
                async with node_on(network, copy, "anna", name):
                    await is_stuck.wait()
            await node.replicator.update("basket", ORSet, lambda basket: [basket.remove("tea"), basket.add("jam")])
            await node.journal.replicated_event_stream("guests", Arrived, replica_id=name).persist(Arrived(name))
            assert (await node.replicator.get("visits", GCounter)).value == 4
            assert await node.replicator.find("catalogue") is None
            if name == "yann":
                async with node_on(network, copy, "anna", name):
                    await node.replicator.get("catalogue", ORSet, replicas=2, timeout=60)


if __name__ == "__main__":
    target = Path(__file__).with_name("previews")
    target.mkdir(exist_ok=True)
    with TemporaryDirectory() as name:
        files = Path(name)
        asyncio.run(write_source(files))
        asyncio.run(write_newcomer(files / "anna.db", files / "node.db", "zoe"))
        asyncio.run(write_newcomer(files / "anna.db", files / "yann.db", "yann"))
        pack(files, target / "sqlite.tar.gz")
        with postgres.own_server() as database:
            asyncio.run(write_newcomer(files / "anna.db", postgres.url_of_schema(database.url, "node"), "zoe"))
            dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
            (target / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
        with nats.own_server() as server:
            asyncio.run(write_newcomer(files / "anna.db", f"{server.url}/node", "zoe"))
            server.stop()
            pack(server.data, target / "nats.tar.gz")
