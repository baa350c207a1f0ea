"""Write journals with deleted replicated events, on SQLite and PostgreSQL.

Each has blocks, a blank, a cut, a stream of the next generation with a long version, a thinned entry, and a deletion
whose entries wait for an absent member.
"""

import asyncio
import gzip
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import event
from crdts import VersionVector
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork
from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import postgres
from tests.helpers.waiting import until

SETTINGS = Settings(allow_deletions=True, gossip_interval_seconds=0.1, keep_deleted_seconds=1e10)
MANY_WRITERS = {f"till-{number}": 1 for number in range(130)}


@event("stored.noted")
@dataclass(frozen=True)
class Noted:
    text: str


def stream_of(node: Node, stream_id: str):
    return node.journal.replicated_event_stream(stream_id, Noted, follows="observed")


async def write(url: str) -> None:
    async with MemoryNetwork() as network:

        def node(place: str, name: str, *peers: str) -> Node:
            transport = network.transport(name, address=name)
            return Node.open(place, replica_id=name, transport=transport, peers=peers, settings=SETTINGS)

        async with node(url, "berlin") as berlin:
            async with node("memory://", "paris", "berlin") as paris:
                await asyncio.gather(
                    *[stream_of(berlin, name).persist(Noted(name)) for name in ("again", "cut", "kept")]
                )
                await stream_of(paris, "chat").persist(Noted("deleted"))
                await paris.sync()
                network.cut("berlin", "paris")
                await stream_of(berlin, "chat").persist(Noted("survivor"))
                await stream_of(paris, "chat").persist(Noted("blank"))
                await paris.journal.delete_stream("chat", replicated=True)
                before = datetime.now(UTC)
                await stream_of(berlin, "cut").persist(Noted("newest"))
                network.heal()
                await paris.sync(60)
                await berlin.journal.delete_stream("again", replicated=True)
                await berlin.journal.delete_events(prefix="cut", older_than=before, replicated=True)
                await until(lambda: berlin._deletions.is_done)
            (again := stream_of(berlin, "again")).observe(VersionVector(MANY_WRITERS))
            await again.persist(Noted("second life"))
            await stream_of(berlin, "waiting").persist(Noted("still in the log"))
            await berlin.journal.delete_stream("waiting", replicated=True)


if __name__ == "__main__":
    with TemporaryDirectory() as files, TemporaryDirectory() as name:
        folder = Path(name)
        asyncio.run(write(f"{files}/journal.db"))
        pack(Path(files), folder / "sqlite.tar.gz")
        with postgres.own_server() as database:
            asyncio.run(write(postgres.url_of_schema(database.url, "journal")))
            dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
            (folder / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
        pack(folder, Path(__file__).with_name("deletions-6.tar.gz"))
