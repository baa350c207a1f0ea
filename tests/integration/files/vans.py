"""Devices with a collection of jobs, which have photos."""

from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import anyio
from click.testing import CliRunner

from replication import Node
from replication.commands.application import application
from replication.records import File, Records
from tests.integration.spaces.hubs import QUICK


@dataclass
class Job:
    photos: list[File] = field(default_factory=list)
    cover: File | None = None


def content(seed: int, size: int = 5000) -> bytes:
    return Random(seed).randbytes(size)


@asynccontextmanager
async def van(folder: Path, name: str, *peers, kind=Node, **options):
    """Open a node that connects to hubs or nodes. Without any, it is offline unless it listens."""
    options = {"settings": QUICK, "cluster": "acme", "peers": [each.address for each in peers]} | options
    async with (
        kind.open(
            folder / f"{name}.db", replica_id=name, offline=not (peers or "listen" in options), **options
        ) as node,
        Records.open(node, folder / f"{name}.index") as records,
    ):
        yield node, await records.collection("jobs", Job)


def server(folder: Path, name: str, *peers, **options):
    return van(folder, name, *peers, listen="127.0.0.1:0", **options)


async def attached(node, jobs, job_id: str, data: bytes) -> File:
    await jobs.insert(Job([photo := await node.files.add(data)]), id=job_id)
    return photo


def stored(folder: Path) -> set[str]:
    """Return the names of files, parts, drafts and marks below a folder."""
    return {path.name for pattern in ("file-*", "adding.*") for path in folder.rglob(pattern)}


def damage(folder: Path, file: File) -> None:
    (path,) = folder.rglob(file.id)
    path.unlink()
    path.write_bytes(bytes(file.size))


async def command(line: str, code: int = 0) -> str:
    result = await anyio.to_thread.run_sync(CliRunner().invoke, application, line)
    assert result.exit_code == code, result.output
    return result.output
