import gzip
from pathlib import Path

import pytest

from calliope.event_log import read_csv, uncompressed
from tests.unit.calliope.event_log.rows import CLEAN, COLUMNS, EVENTS, error_of, events


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A compressed log whose beginning must be read twice, because its first date has two meanings."""
    path = tmp_path / "log.csv.gz"
    path.write_bytes(gzip.compress(CLEAN.replace("2026-03-02", "3/2/2026").replace("2026-03-13", "3/13/2026").encode()))
    return path


@pytest.mark.slow
def test_a_compressed_log_is_read_like_any_other(path: Path) -> None:
    with path.open("rb") as file:
        assert events(read_csv(uncompressed(file), COLUMNS)) == EVENTS


def test_damage_is_said_to_be_damage(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:-12])
    with path.open("rb") as file:
        assert "is in a gzip file that is damaged" in error_of(read_csv(uncompressed(file), COLUMNS)).reason
