"""The runs of one recipe share its first state, so a run fails if another one has changed that state in place."""

import threading
from array import array
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from functools import cached_property

import anyio
import msgspec
import pytest

from calliope.flow import Backoff, Flow, Sink, Source, StreamClosedError

pytestmark = pytest.mark.anyio

CHANGED = "was changed in place, so it supports only one run"


@dataclass
class Totals:
    words: list = field(default_factory=list)


class Plain:
    def __init__(self):
        self.count = 0


class Slotted:
    __slots__ = ("count",)

    def __init__(self):
        self.count = 0


class Struct(msgspec.Struct):
    count: int = 0


def increment(state):
    state.count += 1


STATES = {
    "list": (list, lambda state: state.append(1)),
    "set": (set, lambda state: state.add(1)),
    "counter": (Counter, lambda state: state.update("a")),
    "nested": (lambda: defaultdict(list, a=[]), lambda state: state["a"].append(1)),
    "tuple": (lambda: (0, []), lambda state: state[1].append(1)),
    "array": (lambda: array("i", [0]), lambda state: state.append(1)),
    "dataclass": (Totals, lambda state: state.words.append(1)),
    "plain": (Plain, increment),
    "slots": (Slotted, increment),
    "struct": (Struct, increment),
}


def fold(state, step):
    sink = Sink.fold(state, step)
    return lambda: Source.of(1).run_with(sink)


def flow(state, step):
    stages = Flow().scan(state, step)
    return lambda: Source.of(1).via(stages).run_drain()


RECIPES = {
    "fold": fold,
    "scan": lambda state, step: Source.of(1).scan(state, step).run_drain,
    "flow": flow,
    "unfold": lambda state, step: Source.unfold(state, lambda each: (1, step(each, 1))).take(1).run_drain,
}


def appending(state, element):
    state.append(element)
    return state


@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.parametrize("kind", STATES)
async def test_a_second_run_fails_only_if_the_first_has_changed_the_state(recipe, kind):
    new, change = STATES[kind]
    pure = RECIPES[recipe](new(), lambda state, _: state)
    impure = RECIPES[recipe](new(), lambda state, _: change(state) or state)
    for run in (pure, pure, impure):
        await run()
    with pytest.raises(StreamClosedError, match=CHANGED):
        await impure()


@pytest.mark.parametrize("kind", ["fold", "scan"])
async def test_runs_that_begin_together_do_not_share_their_results(kind):
    sink = Sink.fold([], appending) if kind == "fold" else Flow().scan([], appending).to(Sink.last())
    slow = Source.of(1, 2).on_each(pause)
    with pytest.raises(StreamClosedError, match=CHANGED):
        await Source.of(1, 2).map_async(lambda _: slow.run_with(sink), 2).run_collect()


async def pause(_):
    for _ in range(5):
        await anyio.lowlevel.checkpoint()


async def test_a_run_fills_the_callers_own_state_which_may_be_emptied_for_the_next():
    state = [lock := threading.Lock()]
    sink = Sink.fold(state, appending)
    for word in ("tea", "milk"):
        assert await Source.of(word).run_with(sink) is state
        assert state == [lock, word]
        state.pop()


async def test_reading_a_cached_property_is_no_change():
    class Window:
        def __init__(self, *values):
            self.values = values

        @cached_property
        def total(self):
            return sum(self.values)

    totals = Source.of(1, 2).scan(Window(), lambda last, value: Window(*last.values, value)).map(lambda w: w.total)
    assert [await totals.run_collect(), await totals.run_collect()] == [[0, 1, 3], [0, 1, 3]]


async def test_a_connection_within_the_state_may_change():
    def fetch(state):
        connection, page = state
        increment(connection)
        return (page, (connection, page + 1)) if page < 2 else None

    pages = Source.unfold((Plain(), 0), fetch)
    assert [await pages.run_collect(), await pages.run_collect()] == [[0, 1], [0, 1]]


@pytest.mark.parametrize(("new", "take"), [(list, list.pop), (iter, next)])
async def test_a_retry_does_not_go_on_with_a_used_state(new, take):
    failures = [ConnectionError()]

    def send(mail):
        if failures:
            raise failures.pop()

    mails = Source.unfold(new(range(9)), lambda state: (take(state), state)).take(3)
    with pytest.raises(ConnectionError):
        await mails.map(send).retry(backoff=Backoff(0, 0)).run_drain()
