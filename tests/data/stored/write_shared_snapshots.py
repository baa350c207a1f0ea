"""Write a replica whose aggregates have snapshots, without its archive. Run it only for a new format."""

import asyncio
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope.domain import Decider, Repository, all_stand
from replication import Node
from tests.unit.personal.people import Registered
from tests.unit.retention.snapshots import chats_of

EMAILS = Decider((), lambda event, emails: event, lambda emails, event: (*emails, event.email))


def emails_of(node: Node) -> Repository:
    options = {"state_type": tuple[str, ...], "snapshot_every": 2, "conflict_policy": all_stand}
    return Repository(node.journal, EMAILS, Registered, replica_id=node.replica_id, **options)


async def write(folder: str) -> None:
    async with Node.open(f"{folder}/anna", replica_id="anna", archive="memory://", keys=f"{folder}/anna_keys") as node:
        for text in "abcd":
            await chats_of(node.journal, "anna").execute("chat", text)
            await emails_of(node).execute("people", Registered(text, f"{text}@example.org"))
        await node.wait_until_held("all")
        for stream_id in ("chat", "people"):
            assert (await node.journal.archive(stream_id=stream_id)).events == 2


if __name__ == "__main__":
    path = Path(__file__).with_name("shared-snapshots-1.tar.gz")
    with TemporaryDirectory() as folder, tarfile.open(path, "w:gz") as sample:
        asyncio.run(write(folder))
        for name in ("anna", "anna_keys"):
            sample.add(Path(folder, name), name)
