"""Write a journal with records and its index. Run it only for a new format."""

import asyncio
import tarfile
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

from crdts import PNCounter, Text
from replication import Node
from replication.records import Records


@dataclass
class Sample:
    due: date
    checklist: dict[int, bool]
    tags: set[str]
    steps: list[tuple[str, float]]
    notes: Annotated[str, Text]
    visits: Annotated[int, PNCounter]


def sample() -> Sample:
    return Sample(date(2027, 1, 4), {1: True}, {"urgent"}, [("valve", 2.0)], "Leaks.", 3)


async def write(folder: Path) -> None:
    async with Node.open(folder / "anna", replica_id="anna") as node, Records.open(node, folder / "index") as records:
        samples = await records.collection("samples", Sample, indexes=["due"])
        _, deleted = await samples.insert([sample(), sample()])
        await samples.delete(deleted)
        await samples.find()


if __name__ == "__main__":
    with TemporaryDirectory() as folder, tarfile.open(Path(__file__).with_name("records-1.tar.gz"), "w:gz") as tar:
        asyncio.run(write(Path(folder)))
        for name in ("anna", "index"):
            tar.add(Path(folder, name), name)
