"""See `billing_stories.py`."""

import pytest

from tests.helpers.scale import scaled
from tests.integration.releases.billing_stories import Story, machine_with

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_home", [False, True], ids=["restore", "take_over"])
def test_workers_of_both_releases_share_a_journal_and_give_each_effect_one_key(old, new, tmp_path, has_home):
    with machine_with(new) as this, machine_with(old) as last:
        for seed in range(scaled(4)):
            assert Story(seed, tmp_path / str(seed), this, last, has_home=has_home).faults() == [], seed


@pytest.mark.parametrize("has_home", [False, True], ids=["restore", "take_over"])
def test_changed_code_and_cancellations_repeat_and_abandon_no_effect(new, tmp_path, has_home):
    with machine_with(new) as this:
        for seed in range(scaled(6)):
            assert Story(seed, tmp_path / str(seed), this, None, has_home=has_home).faults() == [], seed


@pytest.mark.releases("0.15.0", in_ci=[])
def test_the_stories_find_the_faults_of_0_15(old, tmp_path):
    missing = {"two keys", "work after a cancellation", "abandoned"}
    with machine_with(old) as last:
        for seed in range(60):
            faults = Story(seed, tmp_path / str(seed), last, None, has_home=False).faults(patience_seconds=3)
            if not (missing := missing - {each.partition(":")[0] for each in faults}):
                return
    pytest.fail(f"no story has found {missing}")
