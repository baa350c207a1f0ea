"""Workers of one `SharedNode` in the process of a test."""

import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from replication.asgi import SharedNode

TOKEN = b"0123456789abcdef"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder for the journal. The sockets get one with a shorter path."""
    with tempfile.TemporaryDirectory() as sockets:
        monkeypatch.setattr(tempfile, "tempdir", sockets)
        yield tmp_path


def worker_in(folder: Path) -> SharedNode:
    return SharedNode(folder / "shop.db", replica_id="web", token=TOKEN, index=folder / "index")


@pytest.fixture
async def shared(folder: Path) -> AsyncIterator[SharedNode]:
    """The worker that runs the node."""
    async with (worker := worker_in(folder)).running():
        yield worker
