"""A change that is forced on a frozen state is reported, whatever its size and whenever it happens."""

import sys
from dataclasses import dataclass, replace
from typing import Any
from weakref import ref

import anyio
import attrs
import msgspec
import pydantic
import pytest

from calliope import Journal
from calliope.domain import Decider, Process, ProcessManager, Repository, SharedStateWarning
from calliope.domain.unshared import members_of

pytestmark = pytest.mark.anyio
force = object.__setattr__


@dataclass(frozen=True)
class Row:
    number: int


@dataclass(frozen=True, slots=True)
class Slotted:
    number: int


@attrs.frozen(cache_hash=True)
class OfAttrs:
    number: int


class Struct(msgspec.Struct, frozen=True, gc=False):
    number: int


class HashedStruct(msgspec.Struct, frozen=True, cache_hash=True):
    number: int


@dataclass(frozen=True)
class HashedByHand:
    number: int

    def __hash__(self):
        return vars(self).setdefault("_hash", hash(self.number))


class Model(pydantic.BaseModel, frozen=True):
    number: int


@dataclass(frozen=True)
class Table:
    rows: tuple[Row, ...] = ()


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


def tables(row_class: Any = Row):
    """A command is the number of rows to add, or a function that `decide` calls with the state."""

    def evolve(table, event):
        return Table((*table.rows, *[row_class(number=1) for _ in range(event.number)]))

    return Decider(Table(), lambda command, table: command(table) if callable(command) else Row(command), evolve)


def warns(text="a caller changed a frozen"):
    return pytest.warns(SharedStateWarning, match=text)


@pytest.mark.parametrize("replica_id", [None, "berlin"])
@pytest.mark.parametrize(("size", "later"), [(1, 0), (1, 110), (600, 0), (600, 3)])
async def test_a_change_through_a_result_of_any_age_and_size_warns(journal, replica_id, size, later):
    repository = Repository(journal, tables(), Row, replica_id=replica_id)
    state = (await repository.execute("a", size)).state
    for _ in range(later):
        assert (await repository.execute("a", 1)).state.rows[0] is state.rows[0]
    await repository.execute("b", 1)
    vars(state.rows[-1])["id"] = 1
    with warns():
        await repository.execute("a", 1)


@pytest.mark.parametrize(
    ("row_class", "change"),
    [
        (Row, lambda row: force(row, "number", 1.0)),
        (Row, lambda row: force(row, "__dict__", {"number": 2})),
        (Row, lambda row: vars(row).update(count=vars(row).pop("number"))),
        (Slotted, lambda row: force(row, "number", 2)),
        (Slotted, lambda row: object.__delattr__(row, "number")),
        (OfAttrs, lambda row: force(row, "number", 2)),
        (Struct, lambda row: Struct.number.__set__(row, 2)),
        (Model, lambda row: vars(row).clear()),
    ],
)
async def test_every_kind_of_change_by_decide_warns(journal, caplog, row_class, change):
    repository = Repository(journal, tables(row_class), Row)
    hash((await repository.execute("a", 300)).state)
    await repository.execute("a", 1)
    with warns(f"decide changed a {row_class.__name__}"):
        await repository.execute("a", lambda table: change(table.rows[-2]) or Row(0))
    assert not caplog.messages


@pytest.mark.parametrize("holder", [tuple, list])
async def test_a_change_of_an_event_that_the_state_holds_warns(journal, holder):
    repository = Repository(journal, Decider(holder(), lambda *_: Row(1), lambda rows, row: holder([*rows, row])), Row)
    force((await repository.execute("a", 1)).events[0], "number", 2)
    with warns():
        assert (await repository.load("a")).state


@pytest.mark.parametrize("is_inner", [False, True])
async def test_a_change_during_a_commit_warns_before_the_snapshot(journal, monkeypatch, is_inner):
    repository = Repository(journal, tables(), Row, state_type=Table, snapshot_every=2)
    state, append = (await repository.execute("a", 300)).state, journal.store.append

    def meddling(request):
        force(state.rows[0] if is_inner else state, "number", 2)
        return append(request)

    monkeypatch.setattr(journal.store, "append", meddling)
    with warns():
        await repository.execute("a", 1)


async def test_a_change_after_a_shared_commit_warns(journal):
    repository, seen = Repository(journal, Decider((), lambda row, _: row, lambda rows, row: (*rows, row)), Row), []
    async with anyio.create_task_group() as tasks:
        for number in range(5):
            seen.append(Row(number))
            tasks.start_soon(repository.execute, "a", seen[-1])
    for row in seen[1:]:
        force(row, "number", 9)
    with warns():
        await repository.execute("a", Row(1))


@pytest.mark.parametrize("source", ["initial", "constant", "unnamed"])
async def test_a_change_that_reaches_another_aggregate_warns(journal, source):
    row = Row(1)
    evolve = {"initial": lambda state, _: state, "constant": lambda *_: row, "unnamed": lambda *_, row=row: row}
    repository = Repository(journal, Decider(Row(0), lambda *_: Row(1), evolve[source]), Row)
    state = (await repository.execute("a", 1)).state
    if source != "unnamed":
        await repository.execute("b", 1)
    force(state, "number", 2)
    with warns("changed"):
        await repository.execute("c", 1)


async def test_a_private_cache_is_logged_and_hides_no_later_change(journal, caplog):
    repository = Repository(journal, tables(), Row)
    state = (await repository.execute("a", 300)).state
    await repository.execute("a", lambda table: force(table.rows[0], "_total", 1))
    assert ["as in a cache" in message for message in caplog.messages] == [True]
    force(state.rows[0], "number", 2)
    with warns():
        await repository.execute("a", 1)


@pytest.mark.parametrize("holder", [tuple, list])
@pytest.mark.parametrize("row_class", [OfAttrs, HashedStruct, HashedByHand])
async def test_a_cached_hash_is_no_change(journal, caplog, holder, row_class):
    decider = Decider(holder(), lambda _, rows: Row(len(set(rows))), lambda rows, _: holder([*rows, row_class(1)]))
    repository = Repository(journal, decider, Row)
    for _ in range(3):
        await repository.execute("a", 1)
    assert not caplog.messages


async def test_a_url_of_pydantic_is_not_taken_for_a_common_object(journal, caplog):
    decider = Decider((), lambda *_: Row(1), lambda urls, _: (*urls, pydantic.HttpUrl("https://example.org")))
    repository = Repository(journal, decider, Row)
    for _ in range(2):
        await repository.execute("a", 1)
    assert not caplog.messages


async def test_reading_a_frozen_state_does_not_search_it(journal):
    done, called = await Repository(journal, tables(), Row).execute("a", 300), []
    earlier = sys.getprofile()
    sys.setprofile(lambda frame, *_: called.append(frame.f_code))
    try:
        assert len(done.state.rows) == 300
    finally:
        sys.setprofile(earlier)
    assert called.count(members_of.__code__) < 30


async def test_a_result_gets_a_copy_of_a_mutable_cache_that_decide_has_forced_in(journal):
    repository = Repository(journal, tables(), Row)
    await repository.execute("a", 1)
    await repository.execute("a", lambda table: force(table.rows[0], "_index", {}))
    (await repository.load("a")).state.rows[0]._index["key"] = 1
    assert (await repository.load("a")).state.rows[0]._index == {}


async def test_evolve_may_force_a_part_of_a_state_that_results_copy(journal):
    def evolve(rows, _):
        rows.append(Row(0))
        force(rows[0], "number", len(rows))
        return rows

    repository = Repository(journal, Decider([], lambda *_: Row(1), evolve), Row)
    results = [await repository.execute("a", 1) for _ in range(3)]
    assert [result.state[0].number for result in results] == [1, 2, 3]


async def test_nothing_is_checked_if_the_user_vouches(journal):
    repository = Repository(journal, replace(tables(), check_states=False), Row)
    force((await repository.execute("a", 1)).state, "rows", ())
    await repository.execute("a", 1)


async def test_a_warning_that_is_an_error_is_not_taken_for_a_rejection(journal):
    repository = Repository(journal, tables(), Row)
    force((await repository.execute("a", 1)).state, "rows", ())
    with pytest.raises(SharedStateWarning):
        await repository.execute("a", 1)


async def test_a_seal_keeps_at_most_one_earlier_state(journal):
    repository = Repository(journal, tables(), Row)
    states = [ref((await repository.execute("a", count)).state) for count in [300] + [1] * 30]
    assert len([state for state in states if state()]) <= 2


async def test_a_change_by_react_in_a_large_state_warns(journal):
    seen, done = [], anyio.Event()

    def react(table, row):
        seen.append(table)
        if row.number == 3:
            force(seen[1].rows[0], "number", 2)
            done.set()
        return []

    process = Process(Table(), lambda _: "a", react, tables().evolve)
    manager = ProcessManager(journal, "rows", process, events=Row, commands=Slotted, deliver=anyio.sleep)
    await journal.event_stream("shop", Row).persist([Row(300), Row(1), Row(3)])
    with warns("react changed a Row"), anyio.fail_after(30):
        async with manager.running():
            await done.wait()
