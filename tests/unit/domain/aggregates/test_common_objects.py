"""Constants, tables and services keep working in a state, and functions that break their rules cause a warning."""

from collections import defaultdict
from copy import copy
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from threading import Lock
from typing import Any
from weakref import ref

import pytest

from calliope import Journal
from calliope.domain import Decider, Rejection, Repository, SharedStateWarning, StateChangedError
from calliope.domain.states.lending import SMALL_STATE_SIZE
from calliope.domain.testing import Scenario


@dataclass(frozen=True)
class Added:
    item: int


@dataclass
class Cart:
    extra: Any = None
    items: list[Any] = field(default_factory=list)


class Plain:
    def __init__(self, name):
        self.name = name


class Sentinel:
    pass


def appending(cart, event):
    cart.items.append(event.item)
    return cart


def decider_of(initial, evolve=appending, decide=lambda item, _: Added(item)):
    return Decider(initial, decide, evolve)


@pytest.mark.anyio
@pytest.mark.parametrize("constant", [object(), Sentinel(), Plain("closed"), Added(0), Cart()], ids=type)
async def test_a_result_that_is_read_late_is_computed_with_the_same_constants(journal: Journal, constant):
    CLOSED = constant  # noqa: N806 - as in a module

    def evolve(cart, event):
        cart.items.append(cart.extra is CLOSED)
        cart.extra = CLOSED
        return cart

    carts = Repository(journal, decider_of(Cart(items=[0] * SMALL_STATE_SIZE), evolve), Added)
    results = [await carts.execute("a", item) for item in range(4)]
    assert results[2].state.items[-4:] == [0, False, True, True]


@pytest.mark.parametrize("constant", [object(), Sentinel(), Added(0)], ids=type)
def test_a_constant_in_the_initial_state_keeps_its_identity(constant):
    OPEN = constant  # noqa: N806 - as in a module
    decider = decider_of(Cart(OPEN), decide=lambda _, cart: Added(cart.extra is OPEN))
    Scenario(decider).given(Added(1)).when(None).then(Added(True))


def test_the_initial_state_may_be_a_sentinel():
    NEW = Sentinel()  # noqa: N806 - as in a module
    assert decider_of(NEW, lambda state, _: state is NEW).state_of([Added(1)]) is True


def test_a_table_of_a_class_stays_in_the_class_and_may_be_updated():
    class Priced(Cart):
        prices = {1: 30}  # noqa: RUF012 - shared on purpose

    decider = decider_of(Priced(), decide=lambda item, cart: Added(cart.prices[item]))
    cart = decider.state_of([Added(1)])
    Priced.prices[1] = 40
    assert decider.events_of(1, decider.state_after([Added(1)], cart)) == (Added(40),)
    assert vars(cart) == {"extra": None, "items": [1, 1]}


def test_an_empty_table_of_a_class_that_is_filled_later_causes_a_warning():
    class Priced(Cart):
        prices = {}  # noqa: RUF012 - the mistake under test

    decider = decider_of(Priced())
    cart = decider.new_state()
    Priced.prices[1] = 40
    with pytest.warns(SharedStateWarning, match="needs the annotation ClassVar"):
        decider.events_of(1, cart)


def test_a_table_that_evolve_puts_into_each_state_is_not_copied_and_a_cache_causes_no_warning():
    prices, cache = {1: 30}, {}
    decider = decider_of(Cart(prices), lambda _, event: Cart(prices, [cache.setdefault(event.item, 0)]))
    assert decider.state_of([Added(1), Added(2)]).extra is prices


def test_a_new_state_has_the_initial_state_as_it_is_now():
    decider = decider_of(Cart(Plain("old")))
    decider.new_state()
    decider.initial.extra.name = "new"
    assert decider.new_state().extra.name == "new"


def test_a_service_with_a_lock_is_shared_as_a_whole():
    service = Plain({"lock": Lock(), "prices": {}})
    with pytest.warns(SharedStateWarning, match="its Plain is shared"):
        cart = decider_of(Cart(service)).state_of([Added(1)])
    assert cart.extra is service


def test_a_class_attribute_of_a_library_is_not_a_default():
    class Manager(dict):
        pass

    class Mapped(Cart):
        manager = Manager()

    assert "manager" not in vars(decider_of(Mapped()).state_of([Added(1)]))


@pytest.mark.parametrize("rejects", [False, True])
def test_decide_that_changes_its_state_raises(rejects):
    def decide(item, cart):
        cart.items[0].name = "changed"
        if rejects:
            raise Rejection("no")

    cart = Scenario(decider_of(Cart(items=[Plain("line")]), decide=decide))
    with pytest.raises(StateChangedError, match="decide changed a Plain of its state"):
        cart.when(1).rejected("no") if rejects else cart.when(1).then()


def test_decide_may_use_caches_services_and_a_defaultdict():
    @dataclass
    class Service:
        calls: int = 0

        def __deepcopy__(self, memo):
            return self

    class Lazy(Cart):
        total = cached_property(lambda self: sum(self.items))

    def decide(item, cart):
        service, counts = cart.extra
        service.calls += 1
        cart._seen = item
        return Added(cart.total + counts[item])

    Scenario(decider_of(Lazy((Service(), defaultdict(int))), decide=decide)).given(Added(2)).when(1).then(Added(2))


def test_a_deepcopy_that_is_shallow_causes_a_warning():
    class Shallow(Cart):
        def __deepcopy__(self, memo):
            return copy(self)

    with pytest.warns(SharedStateWarning, match="__deepcopy__ of Shallow does not copy its list"):
        decider_of(Shallow()).new_state()


def test_evolve_that_changes_a_state_which_claims_to_be_immutable_raises():
    class Same(Cart):
        def __deepcopy__(self, memo):
            return self

    with pytest.raises(StateChangedError, match="a list that belongs to the initial state"):
        decider_of(Same()).state_of([Added(1)])
    with pytest.raises(StateChangedError, match="let evolve replace a frozen object"):
        decider_of(Added(0), lambda state, _: object.__setattr__(state, "item", 1) or state).state_of([Added(1)])


def test_evolve_that_changes_a_filled_part_of_the_initial_state_raises():
    initial = Cart(items=[0])
    with pytest.raises(StateChangedError, match="was changed in place"):
        decider_of(initial, lambda _, event: appending(replace(initial), event)).state_of([Added(1)])


@pytest.mark.anyio
async def test_a_caller_gets_a_copy_of_a_plain_constant(journal: Journal):
    USUAL = Plain("usual")  # noqa: N806 - as in a module
    carts = Repository(journal, decider_of(None, lambda *_: Cart(USUAL)), Added)
    (await carts.execute("ada", 1)).state.extra.name = "changed"
    assert (await carts.load("ada")).state.extra.name == "usual"


def test_each_state_has_a_copy_of_a_plain_constant_in_the_initial_state():
    USUAL = Plain("usual")  # noqa: N806 - as in a module
    assert decider_of(Cart(USUAL), decide=lambda *_: Added(USUAL.name)).new_state().extra is not USUAL


def test_a_sentinel_that_gets_an_attribute_causes_a_warning():
    NOTES = Sentinel()  # noqa: N806 - as in a module
    decider = decider_of(None, lambda *_: Cart(NOTES))
    cart = decider.state_of([Added(1)])
    cart.extra.text = "from a caller"
    with pytest.warns(SharedStateWarning, match="a Sentinel that belongs"):
        decider.events_of(1, cart)


class Counter:
    def __init__(self):
        self._count = 0

    def append(self, _):
        self._count += 1


def test_states_may_share_a_table_and_a_service_that_evolve_does_not_name():
    class Service(Plain):
        def __deepcopy__(self, memo):
            return self

    common = cache(lambda: (Service([]), {1: 30}))
    decider = decider_of(None, lambda cart, event: appending(cart or Cart(common()), event))
    for _ in range(3):
        decider.state_after([Added(2)], decider.state_of([Added(1)])).extra[0].name.append("used")


def test_a_part_that_moves_within_a_large_state_is_not_common():
    def evolve(lines, event):
        lines = lines or [[] for _ in range(300)]
        lines[0].append(event.item)
        return lines[::-1]

    decider, lines = replace(decider_of(None, evolve), check_states=True), None
    for item in range(5):
        lines = decider.state_after([Added(item)], lines)


def test_a_decider_does_not_keep_earlier_states_alive():
    decider = decider_of(None, lambda *_: Cart(Plain("line")))
    line = ref(decider.state_of([Added(1)]).extra)
    decider.state_of([Added(1)])
    assert line() is None
