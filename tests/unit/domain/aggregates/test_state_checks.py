"""Every call is checked with the whole state, or the log says that it is not."""

from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from functools import cached_property
from io import StringIO
from ipaddress import ip_network
from itertools import count
from random import Random
from types import GenericAlias, MappingProxyType, SimpleNamespace
from typing import Any
from weakref import WeakValueDictionary

import attrs
import pytest

from calliope import Journal
from calliope.domain import Decider, Identifier, Process, Repository, SharedStateWarning
from calliope.domain.states.watch import CHECKED_SIZE_MAX


@dataclass
class Line:
    notes: list[Any] = field(default_factory=list)


@dataclass(frozen=True)
class Frozen:
    value: Any = None


def nothing(*_):
    return None


def only_message(caplog):
    (message,) = caplog.messages
    assert "check_states=False" in message
    return message


@pytest.mark.parametrize("cache_class", [dict, WeakValueDictionary])
@pytest.mark.parametrize("initial", [None, [Line() for _ in range(30)]], ids=["frozen", "mutable"])
def test_an_object_from_a_cache_is_logged_when_it_first_enters_a_state(caplog, cache_class, initial):
    cache = cache_class()

    def evolve(lines, event):
        lines = lines or [event]
        lines[-1].notes.append(cache.setdefault("key", Line()))
        return lines

    Decider(initial, nothing, evolve).state_of([Line()])
    assert "a mutable Line into a state that something else holds" in only_message(caplog)


@pytest.mark.parametrize("holder", [list, tuple, deque, lambda parts: OrderedDict(enumerate(parts))])
@pytest.mark.parametrize("initial", [None, []])
def test_new_objects_and_parts_of_events_are_not_logged(caplog, holder, initial):
    def evolve(state, event):
        line = Line()
        line.notes.append(line)
        return holder([state, line, line, event.notes[0].notes])

    decider = Decider(initial, nothing, evolve)
    decider.state_after([Line([Line()])], decider.state_of([Line([Line()]), Line([Line()])]))
    assert not caplog.messages


@pytest.mark.parametrize("check_states", [None, True, False])
def test_a_large_state_is_checked_or_logged_unless_the_user_vouches(caplog, check_states):
    empty = Line()

    def evolve(lines, note):
        lines.append(empty)
        lines[-1].notes.append(note)
        return lines

    decider = Decider([0] * CHECKED_SIZE_MAX, nothing, evolve, check_states=check_states)
    if check_states:
        with pytest.warns(SharedStateWarning, match="was changed in place"):
            decider.state_of([1])
    else:
        decider.state_after([2], decider.state_of([1]))
    assert ["too large" in message for message in caplog.messages] == [True] * (check_states is None)


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 500, 5_000])
def test_a_large_frozen_state_is_logged_only_when_it_gets_a_mutable_part(caplog, place):
    def evolve(state, event):
        return Frozen((*state.value[:place], Frozen(event), *state.value[place:]))

    decider = Decider(Frozen(tuple(map(Frozen, range(1_000)))), nothing, evolve)
    state = decider.state_of([1, 2])
    assert not caplog.messages
    decider.state_after([Line()], state)
    assert "too large" in only_message(caplog)


@pytest.mark.parametrize("part", [[0] * 200, bytearray(3), {-1: 0}], ids=type)
def test_one_change_by_decide_at_the_end_of_a_state_causes_a_warning(part):
    decider = Decider([*map(Frozen, range(20)), part], lambda _, state: state[-1].__setitem__(-1, 1), nothing)
    with pytest.warns(SharedStateWarning, match="decide changed"):
        decider.events_of(None, decider.new_state())


@pytest.mark.parametrize("decide", [lambda _, line: setattr(line, "_count", 1), lambda key, line: line.notes[0][key]])
def test_a_change_by_decide_that_may_be_harmless_is_logged(caplog, decide):
    decider = Decider(Line([defaultdict(int)]), decide, nothing)
    decider.events_of(1, decider.new_state())
    assert "decide changed" in only_message(caplog)


def test_react_that_changes_its_state_causes_a_warning():
    process = Process(None, nothing, lambda notes, _: notes.clear(), lambda _, event: [event])
    with pytest.warns(SharedStateWarning, match="react changed a list"):
        process.after(None, 1)


@pytest.mark.anyio
async def test_the_first_mutable_state_may_come_from_a_snapshot(journal: Journal):
    def repository():
        decider = Decider(None, lambda _, line: line.notes.clear() if line else Frozen(), lambda *_: Line([1]))
        return Repository(journal, decider, Frozen, state_type=Line, snapshot_every=1)

    await repository().execute("a", None)
    with pytest.warns(SharedStateWarning, match="decide changed a list"):
        await repository().execute("a", None)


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


@pytest.mark.parametrize("make", [StringIO, Random, count, lambda: [].append, lambda: closure_of([])])
def test_a_part_that_cannot_be_looked_into_is_logged(caplog, make):
    Decider(None, nothing, lambda *_: Frozen(make())).state_of([1])
    assert "contents cannot be checked" in only_message(caplog)


def test_ordinary_parts_are_not_logged(caplog):
    table = MappingProxyType({1: 30})

    def evolve(*_):
        return [Handlers(), SimpleNamespace(), ip_network("10.0.0.0/8"), closure_of(1), len, table, ...]

    decider = Decider(None, nothing, evolve)
    decider.events_of(Line(), decider.state_of([1]))
    assert not caplog.messages


def test_a_large_state_of_views_and_frozen_attrs_is_immutable(caplog):
    row = attrs.make_class("Row", ["number"], frozen=True)
    Decider(None, nothing, lambda *_: MappingProxyType({number: row(number) for number in range(500)})).state_of([1])
    assert not caplog.messages


def test_a_large_state_of_identifiers_is_immutable(caplog):
    class OrderId(Identifier):
        prefix = "order"

    Decider((), nothing, lambda ids, name: (*ids, OrderId.from_name(name))).state_of(map(str, range(200)))
    assert not caplog.messages


def test_a_change_behind_a_view_causes_a_warning():
    table = {}
    decider = Decider(Frozen(MappingProxyType(table)), nothing, lambda state, event: table.update(a=event) or state)
    with pytest.warns(SharedStateWarning, match="a dict that belongs"):
        decider.state_of([1])


@pytest.mark.parametrize(("is_frozen", "make", "lines"), [(True, list, 1), (False, int, 1), (True, int, 0)])
def test_a_cached_value_that_can_become_wrong_is_logged(caplog, is_frozen, make, lines):
    @dataclass(frozen=is_frozen)
    class Caching:
        value = cached_property(lambda _: make())

    decider = Decider(Caching(), lambda _, state: state.value, nothing)
    decider.events_of(1, decider.new_state())
    assert ["decide filled a cached property" in message for message in caplog.messages] == [True] * lines


@pytest.mark.skipif(attrs.__version_info__ < (23, 2), reason="older slotted classes have no cached properties")
def test_a_cached_property_of_attrs_is_no_change(caplog):
    @attrs.frozen
    class Caching:
        value = cached_property(lambda _: 1)

    decider = Decider(Caching(), lambda _, state: state.value, nothing)
    assert decider.events_of(1, decider.new_state()) == (1,)
    assert not caplog.messages


@pytest.mark.parametrize(("holder", "check_states"), [(None, None), (list, None), (tuple, True)])
def test_decide_that_forces_a_frozen_object_causes_a_warning(holder, check_states):
    def decide(_, state):
        object.__setattr__(state[0] if holder else state, "value", 1)

    decider = Decider(holder([Frozen()]) if holder else Frozen(), decide, nothing, check_states=check_states)
    with pytest.warns(SharedStateWarning, match="decide changed a Frozen"):
        decider.events_of(1, decider.new_state())


def test_a_private_cache_of_a_frozen_initial_state_is_only_logged(caplog):
    decider = Decider(Frozen(), lambda _, state: object.__setattr__(state, "_total", 1), nothing)
    decider.events_of(1, decider.new_state())
    decider.state_of([1])
    assert "as in a cache" in only_message(caplog)


def test_decide_that_puts_its_state_into_the_command_is_logged(caplog):
    decider = Decider(Line(), lambda command, line: command.notes.append(line.notes), nothing)
    decider.events_of(Line(), decider.new_state())
    assert "its Line holds a list of the state" in only_message(caplog)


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


def test_decide_that_gives_its_state_to_a_callback_is_logged_but_an_event_may_hold_it(caplog):
    decider = Decider(Line(), lambda callback, line: callback(line.notes) or Frozen(line.notes), nothing)
    decider.events_of(nothing, decider.new_state())
    assert not caplog.messages
    decider.events_of([].append, decider.new_state())
    assert "other code holds a list of the state" in only_message(caplog)


def test_decide_that_forces_a_change_on_a_frozen_inner_object_warns():
    decider = Decider(Frozen(Frozen()), lambda _, state: object.__setattr__(state.value, "value", 1), nothing)
    with pytest.warns(SharedStateWarning, match="decide changed a Frozen"):
        decider.events_of(None, decider.new_state())


@pytest.mark.parametrize("gives_away", [False, True])
def test_decide_that_raises_is_logged_only_if_other_code_keeps_its_state(caplog, gives_away):
    kept = []

    def check(notes):
        pairs = [(notes, line) for line in [{"notes": notes}]]
        raise KeyError(pairs)

    def decide(_, line):
        notes, waiting = line.notes, (each for each in line.notes if line)
        kept.extend([notes] * gives_away)
        try:
            check(notes)
        except KeyError as error:
            raise ValueError(notes, waiting is None) from error

    decider = Decider(Line(), decide, nothing)
    with pytest.raises(ValueError, match="False"):
        decider.events_of(None, decider.new_state())
    assert ["other code holds a list" in each for each in caplog.messages] == [True] * gives_away


def test_a_change_that_another_module_forces_on_a_frozen_inner_object_warns():
    def force(target):
        object.__setattr__(target, "value", 1)

    force.__module__ = "shop.tools"
    decider = Decider(Frozen(Frozen()), lambda _, state: force(state.value), nothing)
    with pytest.warns(SharedStateWarning, match="decide changed a Frozen"):
        decider.events_of(None, decider.new_state())


def test_a_change_that_a_frozen_inner_object_forces_on_itself_warns():
    @dataclass(frozen=True)
    class Stock:
        count: int

        def take(self):
            object.__setattr__(self, "count", 0)

    decider = Decider(Frozen(Stock(1)), lambda _, state: state.value.take(), nothing)
    with pytest.warns(SharedStateWarning, match="decide changed a Stock"):
        decider.events_of(None, decider.new_state())


def test_an_attribute_that_an_id_gets_after_its_creation_is_logged(caplog):
    class SeatId(Identifier):
        prefix = "seat"

        def __post_init__(self):
            self.short = self.value[:9]

    seat = SeatId.new()
    assert not caplog.messages
    seat.owner = "ada"
    assert "the attribute 'owner' of a SeatId was set" in caplog.text


def test_an_attribute_that_another_constructor_sets_on_an_id_is_logged_but_not_that_of_a_generic(caplog):
    class HallId(Identifier):
        prefix = "hall"

    class Owner:
        def __init__(self, hall):
            hall.owner = self

    hall = GenericAlias(HallId, int)(str(HallId.new()))
    assert not caplog.messages
    Owner(hall)
    assert "the attribute 'owner' of a HallId was set" in caplog.text


@pytest.mark.parametrize("force", [object.__setattr__, lambda target, name, new: vars(target).update({name: new})])
def test_a_forced_change_that_the_code_does_not_show_warns(force):
    decider = Decider(Frozen(Frozen()), lambda new, state: new and force(state.value, "value", new), nothing)
    for _ in range(200):
        decider.events_of(None, decider.new_state())
    with pytest.warns(SharedStateWarning, match="decide changed a Frozen"):
        decider.events_of(1, decider.new_state())


@pytest.mark.anyio
@pytest.mark.parametrize("is_inner", [False, True])
async def test_a_change_that_a_caller_forces_on_the_state_of_a_result_warns(is_inner):
    async with Journal.open("memory://") as journal:
        repository = Repository(journal, Decider(Frozen(), lambda *_: Line(), lambda *_: Frozen(Frozen())), Line)
        state = (await repository.execute("hall", 1)).state
        object.__setattr__(state.value if is_inner else state, "value", 1)
        with pytest.warns(SharedStateWarning, match="a caller changed a frozen Frozen"):
            await repository.execute("hall", 1)


def test_a_frozen_class_may_set_its_fields_in_a_private_method_of_its_constructor(caplog):
    @dataclass(frozen=True)
    class Price:
        cents: float

        def __post_init__(self):
            self._round()

        def _round(self):
            object.__setattr__(self, "cents", round(self.cents))

    decider = Decider(tuple(map(Price, range(CHECKED_SIZE_MAX))), lambda *_: None, nothing)
    decider.events_of(None, decider.new_state())
    assert not caplog.messages
