"""No acknowledged write disappears when replicas are absent or removed, lose disks or lack types, or keys expire."""

import secrets
from collections import Counter
from collections.abc import Iterable

import pytest

from tests.helpers.scale import FULL, scaled
from tests.simulation.absence_stories import AbsenceStory, SitesStory, SpaceStory
from tests.simulation.expiry_stories import ExpiryStory
from tests.simulation.loss_stories import DiskStory, LossStory
from tests.simulation.member_stories import LeavingStory, RemovalStory
from tests.simulation.node_stories import run
from tests.simulation.type_stories import TypeStory

KINDS = {
    "leaving": LeavingStory,
    "removal": RemovalStory,
    "expiry": ExpiryStory,
    "disks": DiskStory,
    "types": TypeStory,
    "absence": AbsenceStory,
    "space": SpaceStory,
    "sites": SitesStory,
}

QUICK_SEEDS = {"leaving": 3, "removal": 6, "expiry": 3, "disks": 3, "types": 6, "absence": 3, "space": 3, "sites": 3}
SOAK_SEEDS = 130


def tell_all(kind: type[LossStory], seeds: Iterable[int]) -> None:
    happened = sum((run(kind(seed), seed).happened for seed in seeds), Counter())
    missing = [event for event in kind.EXPECTED if not happened[event]]
    assert not missing, f"these never happened, so the stories check too little: {missing}"


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_first_stories_lose_nothing(kind):
    tell_all(KINDS[kind], range(QUICK_SEEDS[kind]))


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.release_check(sample=1)
def test_many_more_stories_lose_nothing(kind):
    new_seeds = [secrets.randbelow(10**9) for _ in range(20 if FULL else 0)]
    first = QUICK_SEEDS[kind]
    tell_all(KINDS[kind], [*range(first, first + scaled(SOAK_SEEDS)), *new_seeds])
