"""Fixtures for the tests of streams."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from calliope import (
    Journal,
)
from tests.unit.calliope.replicas import opened_journals


@pytest.fixture(params=["memory", "sqlite"])
async def two(request: pytest.FixtureRequest, tmp_path: Path, anyio_backend: str) -> AsyncIterator[list[Journal]]:
    """Two empty journals that can be sent each other's entries."""
    async with opened_journals(request.param, tmp_path, "ab") as journals:
        yield journals
