"""Journals with many ended logs, and connections that compare ranges of logs although they have few."""

from pathlib import Path

import pytest

from calliope import Journal
from crdts import VersionVector
from replication.core import based_facts
from replication.engine import reconciling


def ended(count: int) -> VersionVector:
    """Return so many logs of a replica that is gone."""
    return VersionVector({f"gone~{number:08x}": 3 for number in range(count)})


async def age(logs: VersionVector, *journals: Path | str) -> None:
    """Put ended logs into closed journals. As many real starts take too long."""
    for path in journals:
        async with Journal.open(path) as journal:
            await journal.store.install_snapshot(logs)


@pytest.fixture(autouse=True, params=["young", pytest.param("aged", marks=pytest.mark.slow)])
def at_any_age(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each test of the importing file again with what otherwise needs 2,048 logs: ranges, and stored bases."""
    if request.param == "aged":
        monkeypatch.setattr(reconciling, "LOGS_MIN", 0)
        monkeypatch.setattr(based_facts, "BASED_FROM", 1)
