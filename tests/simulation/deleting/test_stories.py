"""Deletions take exactly what their writers had seen, through partitions, crashes, restores and snapshots."""

from collections import Counter
from contextlib import suppress

import pytest

from calliope.stores.memory import MemoryStore
from calliope.stores.replica import stream_versions
from calliope.streams.deleted_events import DeletedEvents
from replication.deleting.deletions import Deletions
from replication.deleting.rows import Rows
from tests.helpers.scale import scaled
from tests.simulation.deleting.stories import tell

QUICK_SEEDS = 6
SOAK_SEEDS = 300

EXPECTED = ["exact deletions", "events that had to be gone", "events that had to be left"]
EXPECTED += ["snapshots with missed events", "streams without their beginning", "crashes before a call of the store"]


def tell_all(seeds: range) -> None:
    happened = Counter()
    for seed in seeds:
        print("story", seed)  # pytest shows it after a failure
        happened += tell(seed)
    assert not [event for event in EXPECTED if not happened[event]], "the stories check too little"


@pytest.mark.slow
def test_the_first_stories_delete_exactly_what_was_chosen():
    tell_all(range(QUICK_SEEDS))


@pytest.mark.soak
@pytest.mark.release_check
def test_many_more_stories_delete_exactly_what_was_chosen():
    tell_all(range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)))


async def _nothing(*_) -> None:
    pass


async def _found(*_) -> bool:
    return True


def _forgetful_start(self, *parts, start=Rows.__init__) -> None:
    start(self, *parts)
    self.changing.clear()


PLANTED = {
    "writer names repeat": (0, stream_versions, "writer_in", lambda _generation, writer, *_: writer),
    "the states of a snapshot are ignored": (0, Deletions, "before_merging", _nothing),
    "a start completes no deletion": (0, Rows, "__init__", _forgetful_start),
    "the floor stays": (0, MemoryStore, "raise_floor", _nothing),
    "a query asks only for the beginning of each event's own writer": (0, DeletedEvents, "_find_beginnings", _found),
}
"""Each fault has the seed at which the search for it begins."""


def is_broken(seed: int) -> bool:
    with suppress(AssertionError):
        tell(seed)
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize("fault", PLANTED)
def test_the_stories_find_a_planted_fault(monkeypatch, fault):
    first_seed, *patch = PLANTED[fault]
    with monkeypatch.context() as planted:
        planted.setattr(*patch)
        seed = next(filter(is_broken, range(first_seed, first_seed + 100, 2)))
    tell(seed)  # it passes without the fault
