from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.replication.records.devices import Device, Pair, alone, pair


@pytest.fixture
def tmp_path(folder_in_memory: Path) -> Path:
    return folder_in_memory


@pytest.fixture
async def device(tmp_path: Path) -> AsyncIterator[Device]:
    async with alone(tmp_path, indexes=[("status", "due")]) as opened:
        yield opened


@pytest.fixture
async def both(tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(tmp_path) as opened:
        yield opened
