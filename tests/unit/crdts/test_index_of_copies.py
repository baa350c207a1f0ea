"""The copies of a set or map share the index of its encoded elements, and still find only their own."""

from decimal import Decimal
from uuid import UUID

import pytest

from crdts import LWWMap, ORMap, ORSet, PNCounter, RWSet
from crdts.elements import equal

ADDITIONS = {
    LWWMap: lambda form, key: form.assign(key, "on"),
    ORMap: lambda votes, key: votes.update(key, PNCounter, lambda counter: counter.increment(1)),
    ORSet: ORSet.add,
    RWSet: RWSet.add,
}


@pytest.fixture
def built(monkeypatch):
    """The indexes that the test has built."""
    indexes, build = [], equal.Index.__init__
    monkeypatch.setattr(equal.Index, "__init__", lambda index, stores: indexes.append(index) or build(index, stores))
    return indexes


@pytest.mark.parametrize("crdt_type", ADDITIONS)
def test_copies_of_a_value_that_only_receives_operations_share_an_index_once_they_need_one(crdt_type, built):
    writer, state = crdt_type("ana"), crdt_type("ben")
    operations = [ADDITIONS[crdt_type](writer, Decimal(number)) for number in range(20)]
    built.clear()
    for operation in operations[:10]:
        state.apply(operation)
        state.copy()
    assert not built

    for number, operation in enumerate(operations[10:], 10):
        state.apply(operation)
        copy = state.copy()
        assert (number in copy, number + 1 in copy, len(copy)) == (True, False, number + 1)
    assert len(built) == 2


@pytest.mark.parametrize("crdt_type", ADDITIONS)
def test_copies_from_before_and_after_the_index_find_only_their_own_elements(crdt_type):
    add, state = ADDITIONS[crdt_type], crdt_type("ana")
    state.apply(add(crdt_type("ben"), UUID(int=1)))
    early, first = state.copy(), state.copy("first")
    assert 1 not in first
    state.apply(add(crdt_type("cleo"), Decimal(1)))
    late = state.copy("late")
    add(first, Decimal(2))
    add(late, Decimal(3))
    state.apply(add(crdt_type("dan"), Decimal(4)))

    found = [[number for number in range(5) if number in each] for each in (early, first, late, state)]
    assert found == [[], [2], [1, 3], [1, 4]]


def test_the_length_of_a_copy_counts_twins_that_came_after_the_index_once():
    state = LWWMap("ana")
    state.apply(LWWMap("ben").assign(Decimal(1), "decimal"))
    assert [len(state.copy()), len(state.copy())] == [1, 1]
    state.apply(LWWMap("cleo").assign(1, "int"))
    state.apply(LWWMap("dan").assign(UUID(int=1), "uuid"))

    assert len(state.copy()) == 2
