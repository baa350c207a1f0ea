"""Two states share no constant, however `evolve` names it. A decider imports nothing to find out."""

import sys
from collections import UserDict
from dataclasses import dataclass
from types import MappingProxyType

import pytest

from calliope.domain.errors import StateChangedError
from calliope.domain.states.evolution import Evolution
from calliope.domain.unshared import is_mutable
from tests.helpers.packages import package

__all__ = ["package"]

EVOLVE = """
def evolve(cart, item):
    if item == "clear":
        {}
    cart.append(item)
    return cart
"""


def evolution_of(initial, evolve=lambda state, _: state):
    return Evolution(initial, evolve, lambda: None, check_states=None)


@pytest.mark.parametrize(
    ("head", "clear"),
    [
        ("lazy from shop.carts import EMPTY", "return EMPTY"),
        ("lazy from shop import carts", "return carts.EMPTY"),
        ("lazy import shop.carts", "return shop.carts.EMPTY"),
        ("import shop\nlazy import shop.carts", "return shop.carts.EMPTY"),
        ("lazy from shop.carts import Carts", "return Carts.EMPTY"),
        ("", "from shop.carts import EMPTY; return EMPTY"),
        (
            "lazy from shop.carts import EMPTY\nimport functools\n@functools.cache\ndef new(): return EMPTY",
            "return new()",
        ),
    ],
)
def test_a_constant_that_is_imported_late_is_copied(package, head, clear):
    package("shop", carts="EMPTY = []\nclass Carts:\n    EMPTY = []")
    variables = {"__name__": "program"}
    exec(head + EVOLVE.format(clear), variables)
    carts = evolution_of([], variables["evolve"])

    assert carts.state_after(["salt"], carts.new_state()) == ["salt"]
    assert "shop.carts" not in sys.modules
    assert carts.state_after(["clear", "tea"], carts.new_state()) == ["tea"]
    assert carts.state_after(["clear", "milk"], carts.new_state()) == ["milk"]


def test_a_list_in_a_frozendict_is_not_shared():
    carts = evolution_of(frozendict(items=[]))
    carts.new_state()["items"].append("tea")
    assert carts.new_state() == frozendict(items=[])


def test_a_frozendict_and_a_sentinel_are_immutable():
    assert not is_mutable(frozendict(a=(1,), b=sentinel("UNSET")))


@pytest.mark.parametrize("mapping", [dict, frozendict, MappingProxyType])
def test_a_reader_must_not_change_a_value_of_a_mapping(mapping):
    state = mapping({"items": []})
    with pytest.raises(StateChangedError):
        evolution_of(None).read("decide", state, "add", lambda: state["items"].append("tea"))


def test_a_view_of_a_mapping_may_compute_its_values():
    class Computing(UserDict):
        def __getitem__(self, key):
            return [super().__getitem__(key)]

    @dataclass(frozen=True)
    class Till:
        prices: MappingProxyType

    till = Till(MappingProxyType(Computing(tea=2)))
    assert evolution_of(None).read("decide", till, "sell", lambda: till.prices["tea"]) == [2]
