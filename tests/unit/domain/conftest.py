from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from calliope import Journal
from calliope.stores.memory.snapshots import MemorySnapshots
from calliope.stores.notes import ORDINARY, kind_of


@pytest.fixture(params=["memory", "sqlite"])
async def journal(request: pytest.FixtureRequest, tmp_path: Path, anyio_backend: str) -> AsyncIterator[Journal]:
    """An empty open journal of each store."""
    async with Journal.open("memory://" if request.param == "memory" else tmp_path / "journal.db") as journal:
        yield journal


@pytest.fixture
async def memory_journal(anyio_backend: str) -> AsyncIterator[Journal]:
    """An empty open journal in memory, for tests that do not depend on the store."""
    async with Journal.open("memory://") as journal:
        yield journal


@pytest.fixture(autouse=True)
def _each_note_has_its_rules():
    """These tests run every kind of follower, so a new note without a row in `KINDS` fails here."""
    saved, save = set(), MemorySnapshots.save_snapshot

    def watched(self, snapshot):
        saved.add(snapshot.snapshot_id)
        return save(self, snapshot)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemorySnapshots, "save_snapshot", watched)
        yield
    assert [each for each in saved if each.startswith("calliope:") and kind_of(each) is ORDINARY] == []
