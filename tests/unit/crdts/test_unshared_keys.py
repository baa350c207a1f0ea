"""Two copies of a large set are compared in their order, also after a removal."""

import random
import tracemalloc

import pytest

from crdts import ORSet, RWSet
from crdts.across_types.copy_changes import changes_between_copies
from crdts.support.unshared import keys_of_only_one


@pytest.mark.parametrize("size", [0, 1, 255, 256, 257, 1_500])
def test_each_key_that_has_left_or_come_is_found_once(size):
    chance, before = random.Random(size), dict.fromkeys(range(size))
    for _ in range(100):
        after = before.copy()
        removed = chance.sample(range(size), min(size, chance.choice([0, 1, 3, 400, size])))
        for key in removed:
            del after[key]
        added = [*removed[: chance.choice([0, 0, 1])], *range(size, size + chance.choice([0, 1, 400]))]
        chance.shuffle(added)
        after.update(dict.fromkeys(added))
        assert sorted(keys_of_only_one(before, after)) == sorted(before.keys() ^ after.keys())


@pytest.mark.parametrize("crdt_type", [ORSet, RWSet])
def test_finding_a_removal_builds_no_set_of_all_elements(crdt_type):
    users = crdt_type("berlin")
    users.update(f"user-{number}" for number in range(20_000))
    before = users.copy()
    users.remove("user-7000")
    after = users.copy()
    changes_between_copies(before, after)  # the first comparison reads all elements
    tracemalloc.start()
    try:
        (change,) = changes_between_copies(before, after)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (change.removed, change.added) == ({"user-7000"}, set())
    assert peak < 20_000 * 8  # less than one pointer for each element
