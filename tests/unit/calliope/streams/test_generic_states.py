"""Snapshots of states whose classes have type parameters."""

from dataclasses import dataclass
from decimal import Decimal

import pytest

from calliope import Journal

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Line:
    price: Decimal


@dataclass
class CountedLine:
    price: Decimal
    count: int = 0


@dataclass
class Cart[T]:
    items: list[T]


type Lines = Cart[Line]


@pytest.mark.parametrize(
    ("state_type", "item"), [(Cart[int], 1), (Cart[Line], Line(Decimal(1))), (Lines, Line(Decimal(1)))]
)
async def test_a_state_is_stored_with_the_arguments_of_its_class(state_type, item):
    async with Journal.open("memory://") as journal:
        await journal.snapshots.save_snapshot("a", Cart([item]), sequence_number=1, state_type=state_type)
        assert (await journal.snapshots.load_snapshot("a", state_type)).state == Cart([item])
        assert await journal.snapshots.load_snapshot("a", Cart[CountedLine]) is None
