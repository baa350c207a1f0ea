"""Whole nodes agree, lose no write and bring back nothing that was deleted, whatever happens to their journals."""

import secrets

import pytest

from tests.scale import FULL, scaled
from tests.simulation.node_stories import tell

QUICK_SEEDS = 8
SOAK_SEEDS = 600
SOAK_PARTS = 4 if FULL else 1


@pytest.mark.parametrize("seed", range(QUICK_SEEDS))
def test_the_first_stories_end_well(seed):
    tell(seed)


@pytest.mark.soak
@pytest.mark.parametrize("part", range(SOAK_PARTS))
def test_many_more_stories_end_well(part):
    new_seeds = [secrets.randbelow(10**9) for _ in range(20 if FULL else 0)]
    for seed in (*range(QUICK_SEEDS + part, QUICK_SEEDS + scaled(SOAK_SEEDS), SOAK_PARTS), *new_seeds):
        tell(seed)
