"""Finds the stored samples of a format: that of its first commit, and those of later releases."""

from pathlib import Path

import pytest

STORED = Path(__file__).parents[1] / "data" / "stored"


def for_each_sample(pattern: str) -> pytest.MarkDecorator:
    """Run a test for each file that matches a pattern, with its path as `sample`."""
    found = sorted(STORED.rglob(pattern))
    assert found, f"no sample in {STORED} matches {pattern}"
    return pytest.mark.parametrize("sample", found, ids=lambda path: path.relative_to(STORED).as_posix())
