"""No key disappears early on a replica with a right clock, if its writer's clock was right."""

import pytest

from replication.keys import clock_evidence
from tests.helpers.scale import scaled
from tests.simulation.clock_stories import tell

QUICK_SEEDS = 3
SOAK_SEEDS = 40


@pytest.mark.parametrize("seed", range(QUICK_SEEDS))
def test_the_first_stories_end_well(seed):
    tell(seed)


@pytest.mark.soak
def test_many_more_stories_end_well():
    for seed in range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)):
        tell(seed)


BUGS = {
    "a replica trusts its own clock": (clock_evidence.ClockEvidence, "is_certain", True),
    "all clocks count as agreeing": (clock_evidence, "agree", lambda _: True),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name, monkeypatch):
    def tell_some():
        for seed in range(20):
            tell(seed)

    monkeypatch.setattr(*BUGS[name])
    with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
        tell_some()
