"""A result has the state of its version, and nothing outside an aggregate reaches the state of the repository."""

import pickle
import warnings
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from threading import Lock
from typing import ClassVar, NamedTuple

import anyio
import attrs
import msgspec
import pydantic
import pytest

from calliope import Journal, Query
from calliope.domain import Decider, Decisions, EvolveError, Rejection, Repository, SharedStateWarning
from calliope.domain.states import lending
from calliope.domain.states.lending import SMALL_STATE_SIZE, TRAIL_EVENTS_MAX

pytestmark = pytest.mark.anyio


@dataclass(frozen=True)
class Added:
    item: int


@dataclass(frozen=True)
class Replaced:
    items: list[int]


@pytest.fixture(params=["small", "large"])
def size(request, monkeypatch):
    if request.param == "large":
        monkeypatch.setattr(lending, "SMALL_STATE_SIZE", 0)
    return request.param


@pytest.fixture(params=[None, "berlin"])
def repository_of(request, journal: Journal, size):
    def repository(initial, evolve, decide=lambda command, _: command, check_states=None, **options):
        decider = Decider(initial, decide, evolve, check_states=check_states)
        return Repository(journal, decider, Added | Replaced, replica_id=request.param, **options)

    return repository


def appending(state, event):
    state.items.append(event.item)
    return state


def listing(items, event):
    if isinstance(event, Replaced):
        return event.items
    items.append(event.item)
    return items


class Private(pydantic.BaseModel, frozen=True):
    _items: list = pydantic.PrivateAttr(default_factory=list)
    items = property(lambda self: self._items)
    model_config = pydantic.ConfigDict(ignored_types=(property,))


@attrs.frozen
class Attrs:
    items: list = attrs.Factory(list)


class Struct(msgspec.Struct, frozen=True):
    items: list = []


class Slots:
    __slots__ = ("items",)

    def __init__(self):
        self.items = []


@dataclass(frozen=True)
class NoField:
    def __post_init__(self):
        object.__setattr__(self, "items", [])


class Subclass(Added):
    def __init__(self):
        self.items = ()


class ClassLevel:
    items = []  # noqa: RUF012 - the mistake under test


@dataclass(frozen=True)
class FrozenClassLevel:
    items = []  # noqa: RUF012 - the mistake under test


class Tuple(NamedTuple):
    items: list = []  # noqa: RUF012 - the mistake under test


@dataclass
class Cart:
    items: list[int] = field(default_factory=list)


CLASSES = [Private, Attrs, Struct, Slots, NoField, ClassLevel, FrozenClassLevel, Tuple, Cart]


@pytest.mark.parametrize("state_class", CLASSES)
async def test_each_result_has_its_own_state_of_its_own_version(repository_of, state_class):
    carts = repository_of(state_class(), appending)
    results = [await carts.execute("ada", Added(item)) for item in range(3)]
    loaded = await carts.load("ada")
    await carts.execute("ada", Added(3))
    for result in (results[1], results[0], results[2], loaded):
        assert result.state.items == list(range(result.version))
        result.state.items.append(-1)
    assert (await carts.load("ada")).state.items == [0, 1, 2, 3]
    assert (await carts.load("ben")).state.items == []


@pytest.mark.parametrize("state_class", [ClassLevel, FrozenClassLevel, Tuple])
async def test_a_state_that_evolve_creates_does_not_share_the_defaults_of_its_class(repository_of, state_class):
    carts = repository_of(None, lambda state, event: state_class() if state is None else appending(state, event))
    for name in ("ada", "ben"):
        await carts.execute(name, Added(0))
        assert (await carts.execute(name, Added(1))).state.items == [1]


@pytest.mark.parametrize("is_initial", [True, False])
@pytest.mark.parametrize("reset", [lambda empty: empty, replace], ids=["whole", "part"])
async def test_evolve_may_return_a_constant_or_a_part_of_it(repository_of, reset, is_initial):
    empty = Cart()
    carts = repository_of(
        empty if is_initial else Cart(), lambda cart, event: appending(cart, event) if event.item else reset(empty)
    )
    for name in ("ada", "ben"):
        assert (await carts.execute(name, [Added(0), Added(1)])).state == Cart([1])
    assert empty == Cart()


async def test_a_plain_subclass_of_a_frozen_dataclass_is_mutable(repository_of):
    def evolve(state, event):
        state.items += (event.item,)
        return state

    carts = repository_of(Subclass(), evolve)
    await carts.execute("ada", Added(1))
    assert (await carts.load("ben")).state.items == ()


async def test_another_constant_keeps_its_identity_and_a_change_to_it_raises(repository_of):
    closed, seen = Cart([0]), []

    def decide(command, cart):
        seen.append(cart is closed)
        return command

    carts = repository_of(Cart(), lambda cart, event: appending(cart, event) if event.item else closed, decide)
    assert (await carts.execute("ada", Added(0))).state == closed
    with pytest.raises(EvolveError, match="was changed in place"):
        await carts.execute("ada", Added(1))
    assert seen == [False, True]


async def test_evolve_that_changes_a_default_deep_in_the_state_raises(repository_of):
    class Line:
        notes = []  # noqa: RUF012 - the mistake under test

    def evolve(cart, event):
        cart.items.append(Line())
        cart.items[-1].notes.append(event.item)
        return cart

    with pytest.raises(EvolveError, match="was changed in place"):
        await repository_of(Cart(), evolve).execute("ada", Added(1))


async def test_a_changed_constant_deep_in_the_state_raises(repository_of):
    no_notes = []

    def new_line():
        return {"notes": no_notes}

    def evolve(cart, event):
        cart.items.append(new_line())
        cart.items[-1]["notes"].append(event.item)
        return cart

    with pytest.raises(EvolveError, match="was changed in place"):
        await repository_of(Cart(), evolve).execute("ada", Added(1))


async def test_tables_of_a_class_do_not_disturb_snapshots_and_a_class_variable_stays_shared(repository_of):
    @dataclass(frozen=True)
    class Total:
        cents: int = 0
        prices = {1: 30}  # noqa: RUF012 - never changed
        offers: ClassVar[list[int]] = []

    def evolve(total, event):
        return Total(total.cents + total.prices[event.item])

    carts = repository_of(Total(), evolve, state_type=Total, snapshot_every=1)
    results = [await carts.execute("ada", Added(1)) for _ in range(4)]
    Total.offers.append(1)
    assert [(each.state.cents, each.state.offers) for each in results] == [(30, [1]), (60, [1]), (90, [1]), (120, [1])]


async def test_lists_of_commands_and_events_are_not_those_of_the_state(repository_of):
    lists = repository_of([], listing, lambda command, items: command or Replaced(items))
    command = Replaced([1])
    first = await lists.execute("a", command)
    second = await lists.execute("a", None)
    await lists.execute("a", Added(2))
    for items in (command.items, first.events[0].items, second.events[0].items):
        assert items == [1]
        items.append(-1)
    assert (first.state, second.state, (await lists.load("a")).state) == ([1], [1], [1, 2])


async def test_an_error_of_decide_does_not_hold_the_state(repository_of):
    def decide(command, items):
        if command is None:
            raise LookupError(items)
        return command

    lists = repository_of([], listing, decide)
    await lists.execute("a", Added(1))
    with pytest.raises(LookupError) as raised:
        await lists.execute("a", None)
    raised.value.args[0].clear()
    assert (await lists.load("a")).state == [1]


async def test_a_result_keeps_its_state_when_another_writer_adds_events(repository_of, journal):
    lists = repository_of([], listing)
    other = Repository(journal, lists.decider, lists.event_type, replica_id=lists.replica_id and "rome")
    results = [await each.execute("a", Added(item)) for item, each in enumerate([lists, lists, other, lists, other])]
    assert [result.state for result in results] == [list(range(count)) for count in range(1, 6)]


async def test_commands_that_share_a_commit_have_their_own_states(journal):
    def evolve(state, event):
        if event.item in (0, 4):
            return ()
        return listing(state or [], event)

    lists, results = Repository(journal, Decider((), lambda item, _: Added(item), evolve), Added), {}

    async def execute(items):
        item = next(items)  # trio starts tasks in any order
        results[item] = await lists.execute("a", item)

    async with anyio.create_task_group() as tasks:
        for items in [iter(range(5))] * 5:
            tasks.start_soon(execute, items)
    assert [results[item].state for item in range(5)] == [(), [1], [1, 2], [1, 2, 3], ()]


async def test_a_result_can_be_pickled_and_read_in_another_thread(repository_of):
    lists = repository_of([], listing)
    first, second = await lists.execute("a", Added(1)), await lists.execute("a", Added(2))
    await lists.execute("a", Added(3))
    assert pickle.loads(pickle.dumps(first)).state == [1]
    assert await anyio.to_thread.run_sync(partial(getattr, second, "state")) == [1, 2]


async def test_a_state_with_a_lock_keeps_working_with_one_warning(repository_of):
    @dataclass
    class Guarded(Cart):
        lock: object = field(default_factory=Lock)

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        carts = repository_of(Guarded(), appending)
        results = [await carts.execute(name, Added(item)) for item, name in enumerate(["ada", "ada", "ada", "ben"])]
        assert [result.state.items for result in results] == [[0], [0, 1], [0, 1, 2], [3]]
    assert [each.category for each in caught] == [SharedStateWarning]
    assert "its lock is shared" in str(caught[0].message)


async def test_no_event_is_applied_twice_to_a_state_that_cannot_be_copied(repository_of):
    class Stubborn(Cart):
        def __deepcopy__(self, memo):
            raise TypeError("no copies")

    carts = repository_of(Stubborn(), appending, check_states=False)
    with pytest.warns(SharedStateWarning, match="Stubborn"):
        results = [await carts.execute("ada", Added(item)) for item in range(3)]
    assert [result.state.items for result in results] == [[0, 1, 2]] * 3


@pytest.mark.parametrize(("keeps_results", "copies_expected"), [(False, 0), (True, 2)])
async def test_results_that_are_not_read_cost_few_copies(journal, keeps_results, copies_expected):
    copies, kept = [], []

    class Counted(Cart):
        def __deepcopy__(self, memo):
            copies.append(None)
            return Counted(deepcopy(self.items, memo))

    carts = Repository(
        journal, Decider(Counted([0] * SMALL_STATE_SIZE), lambda count, _: [Added(0)] * count, appending), Added
    )
    await carts.load("ada")
    copies.clear()
    for _ in range(16):
        kept.append(await carts.execute("ada", TRAIL_EVENTS_MAX // 8))
        if not keeps_results:
            kept.clear()
    assert len(copies) == copies_expected
    assert all(len(result.state.items) == SMALL_STATE_SIZE + result.version for result in kept)


@pytest.mark.parametrize("error", [KeyError("coffee"), Rejection("no coffee")], ids=type)
async def test_an_error_of_evolve_says_that_the_events_are_stored_and_leaves_no_partial_state(repository_of, error):
    errors = [error] * 4

    def evolve(items, event):
        items.append(event.item)
        if event.item == 2 and errors:
            raise errors.pop()
        return items

    lists = repository_of([], evolve)
    first = await lists.execute("a", Added(1))
    with pytest.raises(EvolveError, match="was executed and its events are stored in stream 'a'") as own:
        await lists.execute("a", Added(2), command_id="two")
    with pytest.raises(EvolveError, match="was executed") as again:
        await lists.execute("a", Added(2), command_id="two")
    with pytest.raises(type(error)) as other:
        await lists.execute("a", Added(3), command_id="three")
    with pytest.raises(type(error)) as loading:
        await lists.load("a")
    assert own.value.__cause__ is again.value.__cause__ is other.value is loading.value is error
    assert (first.state, (await lists.load("a")).state) == ([1], [1, 2])


async def test_an_error_of_evolve_in_a_decision_does_not_reject_a_stored_command(journal):
    decider = Decider(0, lambda item, _: Added(item), lambda total, added: total + 6 // added.item)
    decisions = Decisions(journal, decider, Added, reads=lambda _: Query(types=Added), stream=lambda _: "a")
    await decisions.execute(0, command_id="zero")
    assert (await decisions.execute(0, command_id="zero")).duplicate
    with pytest.raises(ZeroDivisionError):
        await decisions.execute(1, command_id="one")
    assert await journal.event_stream("a", Added).version() == 1


async def test_each_of_many_callers_learns_whether_its_events_are_stored(journal):
    totals = Repository(journal, Decider(0, lambda item, _: Added(item), lambda n, added: n + 6 // added.item), Added)
    stored = {}

    async def execute(items):
        item = next(items)  # trio starts tasks in any order
        try:
            stored[item] = bool(await totals.execute("a", item))
        except (EvolveError, ZeroDivisionError) as error:
            stored[item] = isinstance(error, EvolveError)

    async with anyio.create_task_group() as tasks:
        for items in [iter((1, 2, 3, 0, 6))] * 5:
            tasks.start_soon(execute, items)
    assert stored == {1: True, 2: True, 3: True, 0: True, 6: False}
    assert await journal.event_stream("a", Added).version() == 4


async def test_a_late_read_runs_evolve_only_for_a_large_state(repository_of, size, caplog):
    prices = {1: 3}
    lists = repository_of([], lambda items, event: [*items, prices[event.item]])
    results = [await lists.execute("a", Added(1)) for _ in range(4)]
    prices[1] = 9
    states = [result.state for result in results]
    assert (states == [[3] * count for count in range(1, 5)]) == (size == "small")
    assert not caplog.messages


@dataclass(frozen=True)
class Hall:
    sold: int = 0

    @cached_property
    def free(self):
        return list(range(self.sold, 3))


@pytest.mark.parametrize("holder", [tuple, list])
async def test_a_caller_does_not_share_the_cached_property_of_a_frozen_object(repository_of, holder):
    empty, seen = Hall(), []

    def decide(command, state):
        seen.append((state[0] is empty, list(state[0].free)))
        return command

    halls = repository_of(holder([empty]), lambda _, event: holder([Hall(event.item)]), decide)
    for name, item in (("a", 1), ("a", 2), ("b", 1)):
        (await halls.load(name, position=0)).state[0].free.clear()
        (await halls.load(name)).state[0].free.clear()
        await halls.execute(name, Added(item))
    assert seen == [(True, [0, 1, 2]), (False, [1, 2]), (True, [0, 1, 2])]


async def test_an_earlier_state_has_a_copy_of_a_constant(repository_of):
    closed = Cart([0])
    carts = repository_of(None, lambda *_: closed)
    done = await carts.execute("a", Added(1))
    (await carts.load("a", position=done.position)).state.items.clear()
    assert (await carts.load("a")).state == Cart([0])
