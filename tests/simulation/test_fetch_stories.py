"""An update or deletion at a majority sees the earlier ones, through partitions, restarts and changes of members."""

from collections import Counter

import anyio
import pytest

from replication.keys.writes.fetching import Fetch, Fetching
from tests.helpers.scale import scaled
from tests.simulation.fetch_stories import FetchStory, tell

QUICK_SEEDS = 3
SOAK_SEEDS = 100

MISSED = "a function has missed an earlier update"


def tell_all(seeds: range) -> None:
    stories = {seed: tell(seed) for seed in seeds}
    assert not {seed: story.broken for seed, story in stories.items() if story.broken}
    happened = sum((story.happened for story in stories.values()), Counter())
    assert not [event for event in FetchStory.EXPECTED if not happened[event]], "the stories check too little"


@pytest.mark.slow
def test_no_update_of_the_first_stories_misses_an_earlier_one():
    tell_all(range(QUICK_SEEDS))


@pytest.mark.soak
@pytest.mark.release_check
def test_no_update_of_many_more_stories_misses_an_earlier_one():
    tell_all(range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)))


def is_found(*promises: str) -> bool:
    broken = set()
    for seed in range(10):
        broken |= tell(seed).broken
        if broken.issuperset(promises):
            return True
    return False


@pytest.mark.slow
def test_the_stories_fail_without_the_fetch(monkeypatch):
    async def fetch_nothing(_self, _timeout):
        return Fetch(anyio.current_time(), anyio.current_time())

    monkeypatch.setattr(Fetching, "fetch", fetch_nothing)
    assert is_found(MISSED, "a deletion has left an earlier update")


@pytest.mark.slow
def test_the_stories_fail_if_a_write_joins_a_fetch_that_is_under_way(monkeypatch):
    fetch, under_way = Fetching.fetch, {}

    async def join_or_fetch(self, timeout):
        if self in under_way:
            ended, fetches = under_way[self]
            await ended.wait()
            return fetches[0] if fetches else await fetch(self, timeout)
        ended, fetches = under_way[self] = anyio.Event(), []
        try:
            fetches.append(await fetch(self, timeout))
            return fetches[0]
        finally:
            del under_way[self]
            ended.set()

    monkeypatch.setattr(Fetching, "fetch", join_or_fetch)
    assert is_found(MISSED)
