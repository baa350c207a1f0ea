"""Files outlast absences, snapshots, conflicts, kills, evictions, collection and restores.

`CALLIOPE_TEST_FILE_SEEDS=100:200` runs those seeds. A failure prints its steps.
"""

import os

import pytest

from tests.integration.files.machine.processes import site_in
from tests.integration.files.machine.story import SETTINGS, Story

pytestmark = pytest.mark.soak

SEEDS = range(*map(int, os.environ.get("CALLIOPE_TEST_FILE_SEEDS", "6").split(":")))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.release_check(sample=2)
def test_referenced_files_can_be_fetched_and_unused_ones_are_gone(tmp_path, seed):
    with site_in(tmp_path, settings=SETTINGS) as site:
        Story(site, seed).run()
    lines = [line for log in tmp_path.glob("*.log") for line in log.read_text().splitlines()]
    assert not [line for line in lines if any(each in line for each in ("Traceback", "damaged", "malformed"))]
