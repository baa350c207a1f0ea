"""No value that was written with `expires_after` outlives its time, whatever is killed or cut off."""

import secrets
from collections import Counter
from collections.abc import Iterable

import pytest

from replication import Replicator
from tests.helpers.scale import FULL, scaled
from tests.simulation.node_stories import run
from tests.simulation.timed_stories import TimedStory

QUICK_SEEDS = 4
SOAK_SEEDS = 100


def tell_all(seeds: Iterable[int]) -> None:
    happened = sum((run(TimedStory(seed), seed).happened for seed in seeds), Counter())
    missing = [event for event in TimedStory.EXPECTED if not happened[event]]
    assert not missing, f"these never happened, so the stories check too little: {missing}"


@pytest.mark.slow
def test_no_value_outlives_its_time_in_the_first_stories():
    tell_all(range(QUICK_SEEDS))


@pytest.mark.soak
def test_no_value_outlives_its_time_in_many_more_stories():
    new_seeds = [secrets.randbelow(10**9) for _ in range(20 if FULL else 0)]
    tell_all([*range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)), *new_seeds])


_update = Replicator.update


async def update_and_then_expire(self, key, *change, expires_after=None, replicas=1, **options):
    if expires_after is None:
        return await _update(self, key, *change, replicas=replicas, **options)
    token = await _update(self, key, *change, **options)
    await self.expire(key, expires_after)
    return token


async def delete_and_then_cancel(self, key):
    await self._machinery.updating.delete(key)
    return await self.expire(key, None)


BUGS = {
    "the time has a commit of its own": ("update", update_and_then_expire, "without a time|for too long"),
    "a deletion cancels the time after its commit": ("delete", delete_and_then_cancel, "without a time"),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name, monkeypatch):
    method, planted, message = BUGS[name]
    monkeypatch.setattr(Replicator, method, planted)
    with pytest.RaisesGroup(
        pytest.RaisesExc(AssertionError, match=message), flatten_subgroups=True, allow_unwrapped=True
    ):
        tell_all(range(20))
