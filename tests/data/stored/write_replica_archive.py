"""Write a replica with its archive, in files or with the argument "nats" on NATS. Run it only for a new format."""

import asyncio
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import UntypedEvent
from replication import Node
from tests.data.stored.write_samples import pack
from tests.helpers import nats


async def write(url: str, archive: str) -> None:
    async with Node.open(url, replica_id="anna", archive=archive) as node:
        chat = node.journal.replicated_event_stream("chat", UntypedEvent, replica_id="anna", follows="observed")
        for text in "abc":
            await chat.persist(UntypedEvent("Said", {"text": text}))
        await node.wait_until_held("all")
        await node.journal.archive(prefix="chat")


def write_files() -> None:
    path = Path(__file__).with_name("replica-archive-1.tar.gz")
    with TemporaryDirectory() as folder, tarfile.open(path, "w:gz") as sample:
        asyncio.run(write(f"{folder}/anna", f"{folder}/anna_old"))
        for name in ("anna", "anna_old"):
            sample.add(Path(folder, name), name)


def write_on_nats() -> None:
    folder = Path(__file__).with_name("nats-3")
    folder.mkdir(exist_ok=True)
    with nats.own_server() as server:
        asyncio.run(write(f"{server.url}/node", f"{server.url}/journal"))
        server.stop()
        pack(server.data, folder / "nats.tar.gz")


if __name__ == "__main__":
    (write_on_nats if "nats" in sys.argv else write_files)()
