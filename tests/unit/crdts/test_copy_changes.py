"""Comparing the stored elements of two copies gives the changes between their values."""

from datetime import date
from decimal import Decimal
from random import Random
from uuid import UUID

import pytest

from crdts import RGA, GSet, LWWMap, ORSet, RWSet, TwoPhaseSet
from crdts.across_types.copy_changes import changes_between_copies, is_empty
from crdts.across_types.value_changes import changes_between

EQUAL_IN_PYTHON = [1, True, Decimal(1), 0.5, Decimal("0.5"), (1, "a"), (Decimal(1), "a")]
ELEMENTS = [*EQUAL_IN_PYTHON, "a", "b", Decimal("0.1"), UUID(int=1), UUID(int=2), date(2020, 1, 1)]


def change(value, random):
    element, removes = random.choice(ELEMENTS), random.random() < 0.3
    if random.random() < 0.03:
        value.clear()
    elif isinstance(value, RGA):
        if removes and value:
            value.move(random.randrange(len(value)), random.randrange(len(value)))
            value.delete(random.randrange(len(value)))
        else:
            value.insert(random.randint(0, len(value)), element)
    elif removes and not isinstance(value, GSet):
        value.remove(element)
    elif isinstance(value, LWWMap):
        value.assign(element, random.random())
    else:
        value.add(element)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::RuntimeWarning")  # about twins
@pytest.mark.parametrize("crdt_type", [GSet, ORSet, RWSet, TwoPhaseSet, RGA, LWWMap])
def test_stored_elements_and_values_give_the_same_changes(crdt_type):
    for random in map(Random, range(15)):
        replicas, copies = [crdt_type("a"), crdt_type("b")], [crdt_type("a")]
        for _ in range(30):
            one, other = random.sample(replicas, 2)
            change(one, random)
            if random.random() < 0.3:
                one.merge(other)
            before, after = random.choice(copies[-4:]), one.copy()
            decoded = crdt_type.from_bytes(after.to_bytes(), "c")
            assert changes_between_copies(before, after) == changes_between(before.value, decoded.value, decoded)
            assert (after.value, is_empty(after)) == (decoded.value, not decoded.value)
            copies.append(after)


def test_an_insertion_before_an_equal_item_of_another_type_is_reported_after_it():
    items = RGA("a")
    items.append(1)
    before = items.copy()
    items.insert(0, Decimal(1))
    assert changes_between_copies(before, items) == changes_between(before.value, items.value, items)
