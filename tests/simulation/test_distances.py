"""Across regions, each write travels about once to each replica, and backlogs near the speed of the link."""

import pytest

from tests.simulation.distances import ROWS
from tests.simulation.regions import in_regions

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ROWS)
def test_a_figure_stays_near_its_physical_limit(name, caplog):
    row = ROWS[name]
    assert 0.9 * row.limit < in_regions(row.measure) <= row.allowed
    assert "stalled" in name or "thin" in name or not [each for each in caplog.records if each.levelname != "INFO"]
