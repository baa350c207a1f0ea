"""The first calls are checked for common mistakes."""

import sys
from collections import defaultdict
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import ip_network
from random import Random
from types import MappingProxyType, SimpleNamespace
from typing import Any

import attrs
import pytest

from calliope import Journal
from calliope.domain import Decider, Process, Rejection, Repository, StateChangedError
from calliope.domain.states.checks import CHECKED_CALLS_MAX, CHECKED_PARTS_MAX
from calliope.domain.testing import Scenario


@dataclass
class Line:
    notes: list[Any] = field(default_factory=list)


@dataclass(frozen=True)
class Frozen:
    value: Any = None


def nothing(*_):
    return None


@pytest.mark.parametrize("part", [[0] * 50, bytearray(3), {-1: 0}], ids=type)
def test_one_change_by_decide_at_the_end_of_a_state_raises(part):
    decider = Decider([*map(Frozen, range(20)), part], lambda _, state: state[-1].__setitem__(-1, 1), nothing)
    with pytest.raises(StateChangedError, match="decide changed"):
        decider.events_of(None, decider.new_state())


@pytest.mark.parametrize("decide", [lambda _, line: setattr(line, "_count", 1), lambda key, line: line.notes[0][key]])
def test_a_private_attribute_and_a_new_key_of_a_defaultdict_are_no_changes(caplog, decide):
    decider = Decider(Line([defaultdict(int)]), decide, nothing)
    decider.events_of(1, decider.new_state())
    assert not caplog.messages


def test_react_that_changes_its_state_raises():
    process = Process(None, nothing, lambda notes, _: notes.clear(), lambda _, event: [event])
    with pytest.raises(StateChangedError, match="react changed a list"):
        process.after(None, 1)


@pytest.mark.anyio
async def test_the_first_mutable_state_may_come_from_a_snapshot(journal: Journal):
    def repository():
        decider = Decider(None, lambda _, line: line.notes.clear() if line else Frozen(), lambda *_: Line([1]))
        return Repository(journal, decider, Frozen, state_type=Line, snapshot_every=1)

    await repository().execute("a", None)
    with pytest.raises(StateChangedError, match="decide changed a list"):
        await repository().execute("a", None)


@pytest.mark.anyio
@pytest.mark.parametrize("replica_id", [None, "berlin"])
@pytest.mark.parametrize("rejects", [False, True])
async def test_a_change_by_decide_stores_nothing_and_leaves_no_trace_however_often(journal, replica_id, rejects):
    def decide(cents, cart):
        if cents > 50:
            cart.append(cents)
            if rejects:
                raise Rejection("over the limit")
        return Frozen(cents)

    decider = Decider([], decide, lambda cart, event: [*cart, event.value])
    carts = Repository(journal, decider, Frozen, replica_id=replica_id)
    await carts.execute("a", 10)
    for _ in range(CHECKED_CALLS_MAX + 1):
        with pytest.raises(StateChangedError, match="decide changed a list"):
            await carts.execute("a", 500)
    assert (await carts.execute("a", 20)).state == [10, 20]


def test_check_states_must_be_a_bool():
    with pytest.raises(TypeError, match="check_states must be"):
        Decider(0, nothing, nothing, check_states="no")


class Handlers:
    model_config = "not of pydantic"

    def __init__(self):
        self.notes = []
        self.handlers = [self.notes.append, self.__init__]


def closure_of(value):
    return lambda: value


def test_ordinary_parts_are_not_logged(caplog):
    table = MappingProxyType({1: 30})

    def evolve(*_):
        return [Handlers(), SimpleNamespace(), ip_network("10.0.0.0/8"), closure_of(1), len, table, ..., Random()]

    decider = Decider(None, nothing, evolve)
    decider.events_of(Line(), decider.state_of([1]))
    assert not caplog.messages


def test_a_change_behind_a_view_raises():
    table = {}
    decider = Decider(Frozen(MappingProxyType(table)), nothing, lambda state, event: table.update(a=event) or state)
    with pytest.raises(StateChangedError, match="a mappingproxy that belongs"):
        decider.state_of([1])


@pytest.mark.skipif(attrs.__version_info__ < (23, 2), reason="older slotted classes have no cached properties")
def test_a_cached_property_of_attrs_is_no_change(caplog):
    @attrs.frozen
    class Caching:
        value = cached_property(lambda _: 1)

    decider = Decider(Caching(), lambda _, state: state.value, nothing)
    assert decider.events_of(1, decider.new_state()) == (1,)
    assert not caplog.messages


@pytest.mark.parametrize(("holder", "check_states"), [(None, None), (list, None), (tuple, True)])
def test_decide_that_forces_a_frozen_object_raises(holder, check_states):
    def decide(_, state):
        object.__setattr__(state[0] if holder else state, "value", 1)

    decider = Decider(holder([Frozen()]) if holder else Frozen(), decide, nothing, check_states=check_states)
    with pytest.raises(StateChangedError, match="decide changed a Frozen"):
        decider.events_of(1, decider.new_state())


def test_a_private_cache_of_a_frozen_initial_state_is_no_change(caplog):
    decider = Decider(Frozen(), lambda _, state: object.__setattr__(state, "_total", 1), nothing)
    decider.events_of(1, decider.new_state())
    decider.state_of([1])
    assert not caplog.messages


@pytest.mark.anyio
async def test_no_part_of_an_error_holds_the_state(journal: Journal):
    @dataclass(slots=True)
    class FullError(Exception):
        notes: list[int]

    def decide(rejects, notes):
        if rejects:
            raise ExceptionGroup("rules", [FullError(notes)]) from ValueError(notes)
        return Frozen()

    repository = Repository(journal, Decider([], decide, lambda *_: [1]), Frozen)
    await repository.execute("a", False)
    with pytest.raises(ExceptionGroup) as caught:
        await repository.execute("a", True)
    caught.value.exceptions[0].notes.clear()
    caught.value.__cause__.args[0].clear()
    assert (await repository.load("a")).state == [1]


def test_decide_that_forces_a_change_on_a_frozen_inner_object_raises():
    decider = Decider(Frozen(Frozen()), lambda _, state: object.__setattr__(state.value, "value", 1), nothing)
    with pytest.raises(StateChangedError, match="decide changed a Frozen"):
        decider.events_of(None, decider.new_state())


def clearing(**options):
    """A true command is a mistake."""
    return Decider([1], lambda command, state: state.clear() if command else None, lambda state, _: state, **options)


def raises_if(is_expected):
    return pytest.raises(StateChangedError, match="decide changed") if is_expected else nullcontext()


@pytest.mark.parametrize(
    ("check_states", "is_dev_mode", "earlier", "is_checked"),
    [
        (None, False, CHECKED_CALLS_MAX - 1, True),
        (None, False, CHECKED_CALLS_MAX, False),
        (None, True, CHECKED_CALLS_MAX, True),
        (True, False, CHECKED_CALLS_MAX, True),
        (False, True, 0, False),
    ],
)
def test_which_calls_are_checked(check_states, is_dev_mode, earlier, is_checked, monkeypatch):
    python = SimpleNamespace(flags=SimpleNamespace(dev_mode=is_dev_mode), maxsize=sys.maxsize)
    monkeypatch.setattr("calliope.domain.states.checks.sys", python)
    decider = clearing(check_states=check_states)
    for _ in range(earlier):
        decider.events_of(0, [1])
    with raises_if(is_checked):
        decider.events_of(1, [1])


def test_a_rare_command_and_a_scenario_are_checked_after_many_calls():
    decider = clearing()
    for _ in range(CHECKED_CALLS_MAX):
        decider.events_of(0, [1])
    with raises_if(True):
        decider.events_of("rare", [1])
    with raises_if(True):
        Scenario(decider).when(1).then()


@pytest.mark.parametrize("check_states", [None, True])
def test_the_end_of_a_large_state_is_checked_on_request(check_states):
    decider = Decider(None, lambda _, lines: lines[-1].notes.append(1), nothing, check_states=check_states)
    with raises_if(check_states or sys.flags.dev_mode):
        decider.events_of(None, [Line() for _ in range(CHECKED_PARTS_MAX + 1)])


def test_a_new_entry_of_a_defaultdict_that_decide_fills_is_a_change():
    with raises_if(True):
        Decider(None, lambda key, notes: notes[key].append(1), nothing).events_of(1, defaultdict(list))


@pytest.mark.parametrize("is_cache", [False, True])
def test_a_collection_behind_a_property_is_checked_unless_it_is_still_empty(is_cache):
    @dataclass
    class Order:
        _lines: list[int]
        lines = property(lambda order: order._lines)

    with raises_if(not is_cache):
        Decider(None, lambda _, order: order.lines.append(1), nothing).events_of(1, Order([] if is_cache else [1]))
