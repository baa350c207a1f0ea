"""With many logs, acknowledgements replace most digests, and checksums are cached. Forks and restores still show."""

import pytest

from replication.testing import Schedule, draw, draw_forks, draw_old_images
from tests.helpers.scale import scaled


@pytest.mark.slow
@pytest.mark.parametrize("draw_plan", [draw, draw_forks, draw_old_images])
def test_the_invariants_hold_if_small_clusters_gossip_like_old_ones(draw_plan, monkeypatch):
    monkeypatch.setattr("replication.core.exchange.gossip.REPEATED_LOGS_MAX", 0)
    monkeypatch.setattr("replication.core.forks.checksums.CACHED_LOGS_MIN", 1)
    for seed in range(scaled(80)):
        Schedule(seed, draw_plan=draw_plan).run()
