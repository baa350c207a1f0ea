"""Every call is checked with the whole state, or the log says that it is not."""

from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakValueDictionary

import pytest

from calliope import Journal
from calliope.domain import Decider, Process, Repository, SharedStateWarning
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
@pytest.mark.parametrize("initial", [None, [Line() for _ in range(300)]], ids=["frozen", "mutable"])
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


@pytest.mark.parametrize("place", [0, 500, 5_000])
def test_a_large_frozen_state_is_logged_only_when_it_gets_a_mutable_part(caplog, place):
    def evolve(state, event):
        return Frozen((*state.value[:place], Frozen(event), *state.value[place:]))

    decider = Decider(Frozen(tuple(map(Frozen, range(1_000)))), nothing, evolve)
    state = decider.state_of([1, 2])
    assert not caplog.messages
    decider.state_after([Line()], state)
    assert "too large" in only_message(caplog)


@pytest.mark.parametrize("part", [[0] * 2_000, bytearray(3), {-1: 0}], ids=type)
def test_one_change_by_decide_at_the_end_of_a_state_causes_a_warning(part):
    decider = Decider([*map(Frozen, range(200)), part], lambda _, state: state[-1].__setitem__(-1, 1), nothing)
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
