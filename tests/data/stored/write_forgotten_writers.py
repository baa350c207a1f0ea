"""Writes `forgotten-writers/`. Run it with release 0.2.4, in which one log forgot the writes of others.

Anna retires five logs from a text, and tidies an `RWSet`. Ben joins her with the journal `node` of each store. Carl is
a member that changes the cart offline after he was removed. Anna deletes two keys and forgets all of their writers.
"""

import asyncio
import gzip
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from crdts import Crdt, GCounter, ORSet, RWSet, Text
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork
from tests.data.stored.write_retired_logs import rewrite
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres


def node_on(network: MemoryNetwork, url: Path | str, name: str, *peers: str) -> Node:
    transport, settings = network.transport(name, address=name), Settings(gossip_interval_seconds=0.05)
    return Node.open(url, replica_id=name, transport=transport, peers=peers, settings=settings)


async def until_key(node: Node, key: str, crdt_type: type[Crdt], is_so: Callable[[Crdt], bool]) -> None:
    while not is_so(await node.replicator.get(key, crdt_type)):  # noqa: ASYNC110 - readers are not told
        await asyncio.sleep(0.1)


async def write(folder: Path, url: Path | str) -> None:
    folder.mkdir()  # noqa: ASYNC240 - nothing else runs
    path = folder / "anna.db"
    async with MemoryNetwork() as network:
        for _ in range(5):
            async with Node.open(path, replica_id="anna") as anna:
                await anna.replicator.update("note", Text, rewrite)
            shutil.move(shutil.copy(path, folder / "copy"), path)  # a copy begins a new log
        async with node_on(network, path, "anna") as anna, node_on(network, url, "ben", "anna") as ben:
            await anna.replicator.update("note", Text, rewrite, replicas=2, timeout=60)
            async with node_on(network, folder / "carl.db", "carl", "anna") as carl:
                for node in (anna, ben, carl):
                    add = lambda cart, name=node.replica_id: cart.add(name)  # noqa: E731 - it binds the name
                    await node.replicator.update("cart", ORSet, add, replicas=3, timeout=60)
                    await node.replicator.update("visits", GCounter, GCounter.increment, replicas=3, timeout=60)
            await anna.remove("carl")
            await anna.replicator.update("admins", RWSet, lambda admins: (admins.add("anna"), admins.remove("carl")))
            for key in ("cart", "visits"):
                await anna.replicator.delete(key)
            await until_key(ben, "cart", ORSet, lambda cart: not cart.version)
            await until_key(ben, "visits", GCounter, lambda visits: not visits.version)
            await until_key(ben, "admins", RWSet, lambda admins: bool(admins.value) and admins.is_tidy)
            await until_key(ben, "note", Text, lambda note: len(note.version) <= 2)
            await ben.replicator.update("note", Text, lambda note: note.insert(1, "ta"), replicas=2, timeout=60)
            await ben.replicator.update("visits", GCounter, lambda visits: visits.increment(3))
        async with node_on(network, folder / "carl.db", "carl") as carl:
            await carl.replicator.update("cart", ORSet, lambda cart: cart.add("late"))


if __name__ == "__main__":
    target = Path(__file__).with_name("forgotten-writers")
    target.mkdir(exist_ok=True)
    with TemporaryDirectory() as name:
        files = Path(name)
        asyncio.run(write(files / "sqlite", files / "node.db"))
        with postgres.own_server() as database:
            asyncio.run(write(files / "postgres", postgres.url_of_schema(database.url, "node")))
            dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
            (target / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
        with nats.own_server() as server:
            asyncio.run(write(files / "nats", f"{server.url}/node"))
            server.stop()
            pack(server.data, target / "nats.tar.gz")
        pack(files, target / "sqlite.tar.gz")
