"""Write a node with files, and its backup, as `files-1.tar.gz`. Run it only for a new format."""

import asyncio
import tarfile
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope.copying import back_up
from replication import Node
from replication.records import File, Records


@dataclass
class Job:
    photo: File


async def write(folder: Path) -> None:
    node = Node.open(folder / "van.db", replica_id="van", offline=True)
    async with node, Records.open(node, folder / "index") as records:
        await (await records.collection("jobs", Job)).insert(Job(await node.files.add(b"pump")), id="pump")
        await node.files.add(b"unused")
        await asyncio.sleep(5)  # until the node has noted the unused file
    await back_up(folder / "van.db", folder / "backup")


if __name__ == "__main__":
    with TemporaryDirectory() as name, tarfile.open(Path(__file__).with_name("files-1.tar.gz"), "w:gz") as sample:
        asyncio.run(write(Path(name)))
        for part in ("van.db", "van.db-files", "backup"):
            sample.add(Path(name, part), part)
