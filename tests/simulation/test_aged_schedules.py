"""With many logs, acknowledgements replace most digests, and checksums are cached. Forks and restores still show.

With many members too, less is stored and told about them. The stable version must still never be too high.
"""

import pytest

from crdts import VersionVector
from replication.testing import (
    Schedule,
    SimulationError,
    draw,
    draw_clones,
    draw_forks,
    draw_old_images,
    draw_restarts,
    draw_tidying,
)
from tests.helpers.scale import scaled


@pytest.mark.slow
@pytest.mark.parametrize("draw_plan", [draw, draw_forks, draw_old_images])
def test_the_invariants_hold_if_small_clusters_gossip_like_old_ones(draw_plan, monkeypatch):
    monkeypatch.setattr("replication.core.exchange.gossip.REPEATED_LOGS_MAX", 0)
    monkeypatch.setattr("replication.core.forks.checksums.CACHED_LOGS_MIN", 1)
    for seed in range(scaled(80)):
        Schedule(seed, draw_plan=draw_plan).run()


@pytest.fixture
def lowest_limits(monkeypatch):
    monkeypatch.setattr("replication.core.members.recalled.NUMBERS_MAX", 1)
    monkeypatch.setattr("replication.core.exchange.gossip.CLAIMED_LOGS_MAX", 1)
    monkeypatch.setattr("replication.core.stability.COMPARED_A_ROUND", 10)


@pytest.mark.slow
@pytest.mark.usefixtures("lowest_limits")
@pytest.mark.parametrize("draw_plan", [draw, draw_restarts, draw_clones, draw_tidying])
def test_the_invariants_hold_if_small_clusters_store_and_tell_as_little_as_large_ones(draw_plan):
    for seed in range(scaled(80)):
        Schedule(seed, draw_plan=draw_plan).run()


@pytest.mark.soak
@pytest.mark.release_check
@pytest.mark.usefixtures("lowest_limits")
def test_these_schedules_notice_an_offer_that_is_too_high(monkeypatch):
    def all_that_is_held(stability) -> VersionVector:
        return stability._holdings.vector

    def run_schedules():
        for seed in range(80):
            Schedule(seed).run()

    monkeypatch.setattr("replication.core.stability.Stability.offer", all_that_is_held)
    with pytest.raises(SimulationError, match="had not seen"):
        run_schedules()
