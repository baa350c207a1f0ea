"""Results share a frozen state, and the checks look into every kind of frozen class."""

import sys
from dataclasses import dataclass
from typing import Any

import anyio
import attrs
import msgspec
import pydantic
import pytest

from calliope import Journal
from calliope.domain import Decider, ParkedEvents, Process, ProcessManager, Repository, StateChangedError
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


def raises(text):
    return pytest.raises(StateChangedError, match=text)


@pytest.mark.parametrize(
    ("row_class", "change"),
    [
        (Row, lambda row: force(row, "number", 1.0)),
        (Row, lambda row: force(row, "__dict__", {"number": 2})),
        (Slotted, lambda row: force(row, "number", 2)),
        (Slotted, lambda row: object.__delattr__(row, "number")),
        (OfAttrs, lambda row: force(row, "number", 2)),
        (Struct, lambda row: Struct.number.__set__(row, 2)),
        (Model, lambda row: vars(row).clear()),
    ],
)
async def test_every_kind_of_change_by_decide_raises(journal, caplog, row_class, change):
    repository = Repository(journal, tables(row_class), Row)
    hash((await repository.execute("a", 30)).state)
    await repository.execute("a", 1)
    with raises(f"decide changed a {row_class.__name__}"):
        await repository.execute("a", lambda table: change(table.rows[-2]) or Row(0))
    assert not caplog.messages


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


async def test_a_change_is_not_taken_for_a_rejection(journal):
    repository = Repository(journal, tables(), Row)
    await repository.execute("a", 1)
    with pytest.raises(StateChangedError):
        await repository.execute("a", lambda table: force(table, "rows", ()))


async def test_a_change_by_react_in_a_large_state_parks_the_event(journal):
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
    with anyio.fail_after(30):
        async with manager.running():
            await done.wait()
    (parked,) = await ParkedEvents(journal).all()
    assert "react changed a Row" in parked.error
