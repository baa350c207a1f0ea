"""Snapshots of states whose classes have type parameters."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated

import pytest
from pydantic import BaseModel

from calliope import Journal, StoredAs
from calliope.events.shapes import shape_of, shape_of_type
from calliope.stores.record import StoredType
from calliope.streams.saved_state import decoded_state

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Line:
    price: Decimal


@dataclass
class CountedLine:
    price: Decimal
    count: int = 0


@dataclass
class RenamedLine:
    cost: Annotated[Decimal, StoredAs("price")]


@dataclass
class Cart[T]:
    items: list[T]


class Model[T](BaseModel):
    items: list[T]


@dataclass
class Row[*Ts]:
    cells: tuple[*Ts]


def state_class(base):
    class State(base):
        pass

    return State


type Lines = Cart[Line]


@pytest.mark.parametrize(
    ("state_type", "item"), [(Cart[int], 1), (Cart[Line], Line(Decimal(1))), (Lines, Line(Decimal(1)))]
)
async def test_a_state_is_stored_with_the_arguments_of_its_class(state_type, item):
    async with Journal.open("memory://") as journal:
        await journal.snapshots.save_snapshot("a", Cart([item]), sequence_number=1, state_type=state_type)
        assert (await journal.snapshots.load_snapshot("a", state_type)).state == Cart([item])
        assert await journal.snapshots.load_snapshot("a", Cart[CountedLine]) is None


@pytest.mark.parametrize("base", [Cart, Model])
async def test_the_argument_of_a_base_counts_as_a_nested_class_does(base):
    saved, renamed = state_class(base[Line]), state_class(base[RenamedLine])
    async with Journal.open("memory://") as journal:
        await journal.snapshots.save_snapshot("a", saved(items=[Line(Decimal(1))]), sequence_number=1)
        assert (await journal.snapshots.load_snapshot("a", saved)).state.items == [Line(Decimal(1))]
        assert (await journal.snapshots.load_snapshot("a", renamed)).state.items == [RenamedLine(Decimal(1))]
        assert await journal.snapshots.load_snapshot("a", state_class(base[CountedLine])) is None


@pytest.mark.parametrize("base", [Cart, Model])
@pytest.mark.parametrize("line", [Line, RenamedLine])
def test_a_snapshot_whose_shape_lacks_the_argument_of_a_base_still_loads(base, line):
    written_by_0_14_0 = bytes.fromhex("c70c5366ac81c3ff0a49c60000000181a56974656d739181a57072696365a131")
    state = decoded_state(written_by_0_14_0, state_class(base[line]), StoredType("State", 1), 1)
    assert state.items == [line(Decimal(1))]


def test_a_class_that_gives_no_argument_to_a_base_has_the_shape_that_0_14_0_stored():
    assert {shape_of(each).hex() for each in (Cart, Model, state_class(Cart))} == {"66ac81c3ff0a49c6"}
    assert shape_of(Cart[Line]).hex() == "26d56ed736a224d8"
    assert shape_of(Row) == shape_of_type(Row, fills_bases=False)
