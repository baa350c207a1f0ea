"""A counter copies itself without a join, and shares its dictionaries with the copy."""

from copy import deepcopy

import pytest

from crdts import Crdt, GCounter, PNCounter
from crdts.causality.clock import Clock
from crdts.counters.totals import Totals

pytestmark = pytest.mark.parametrize("crdt_type", [GCounter, PNCounter])


def use(counter):
    other = counter.copy("b")
    for operation in [other.increment(2), other.clear(), other.increment(3)]:
        counter.apply(operation)
    counter.increment(7)
    if isinstance(counter, PNCounter):
        counter.decrement()
    return counter


def slots_of(part):
    if not isinstance(part, Crdt | Clock | Totals):
        return part
    names = [name for base in type(part).__mro__ for name in vars(base).get("__slots__", ())]
    return {name: slots_of(getattr(part, name)) for name in names}


def test_each_slot_of_a_copy_is_as_after_a_join(crdt_type):
    counter = use(crdt_type("a"))
    counter.stabilize(counter.version)
    counter.use_time(lambda: 1.0)
    counter.listen(lambda _: None)
    for original in [crdt_type("a"), counter, deepcopy(counter)]:
        assert slots_of(original.copy()) == slots_of(Crdt.copy(original))


def test_a_counter_and_its_copies_change_independently(crdt_type):
    counter = use(crdt_type("a"))
    unchanged, data = counter.copy(), counter.to_bytes()
    use(counter.copy())
    assert counter.to_bytes() == data
    use(counter)
    assert unchanged.to_bytes() == data


def test_the_copy_of_a_subclass_is_initialised(crdt_type):
    class Labelled(crdt_type, type_name=f"tests.Labelled{crdt_type.__name__}"):
        def _bottom(self):
            super()._bottom()
            self.label = "visits"

    assert Labelled("a").copy().label == "visits"
