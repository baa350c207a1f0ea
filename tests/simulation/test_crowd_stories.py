"""Crowds at a quorum wait for no gossip round, read nothing stale, and keep their own timeouts."""

from collections import Counter
from collections.abc import Iterable

import pytest

from replication import QuorumTimeoutError
from replication.core.quorums.relays import Relays
from replication.engine.agreement import CoreAgreement
from replication.engine.shared_wait import SharedWait
from tests.helpers.scale import scaled
from tests.simulation.crowd_stories import SHAPES, CrowdStory
from tests.simulation.node_stories import run

SOAK_SEEDS = 120


def tell_all(seeds: Iterable[int]) -> Counter[str]:
    return sum((run(CrowdStory(seed), seed).happened for seed in seeds), Counter())


@pytest.mark.slow
def test_the_first_story_of_each_shape_ends_well():
    assert tell_all(range(len(SHAPES))).keys() == {"updated", "read", "held", "timed out", "cancelled"}


@pytest.mark.soak
@pytest.mark.release_check
def test_many_more_stories_end_well():
    tell_all(range(len(SHAPES), len(SHAPES) + scaled(SOAK_SEEDS)))


async def ask_nobody(self, *_arguments, **_options):
    """Let a read at a quorum return what this replica holds."""


async def wake_nobody(self, deadline):
    """Leave without telling the callers that rely on this timer."""
    self._first_deadline = deadline
    await self._wait_with_timer(deadline)


BUGS = {
    "a local read": ((CoreAgreement, "caught_up", ask_nobody), AssertionError, "is stale"),
    "a lost timer": ((SharedWait, "_wait_as_first", wake_nobody), AssertionError, "was kept"),
    "a deaf relay": ((Relays, "take", lambda *_: None), QuorumTimeoutError, "answered in time"),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name, monkeypatch):
    patch, error, words = BUGS[name]
    monkeypatch.setattr(*patch)
    with pytest.raises((error, ExceptionGroup)) as raised:
        tell_all(range(40))
    assert raised.group_contains(error, match=words) if raised.errisinstance(ExceptionGroup) else raised.match(words)
