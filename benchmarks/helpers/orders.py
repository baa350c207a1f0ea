"""An order with 20 lines, as a dataclass and as a pydantic model. Both sides of a comparison use these classes."""

from dataclasses import dataclass, field
from typing import Self

from pydantic import BaseModel

from benchmarks.helpers.ordering import ItemAdded

LINES = 20


@dataclass
class Line:
    """A product in an order."""

    quantity: int
    price_cents: int


@dataclass
class DataclassOrder:
    """The lines of an order, by product."""

    status: str = "open"
    lines: dict[str, Line] = field(default_factory=dict)

    def put(self, sku: str, quantity: int, price_cents: int) -> Self:
        """Add or replace a line."""
        self.lines[sku] = Line(quantity, price_cents)
        return self


class ModelLine(BaseModel):
    """See `Line`."""

    quantity: int
    price_cents: int


class ModelOrder(BaseModel):
    """See `DataclassOrder`."""

    status: str = "open"
    lines: dict[str, ModelLine] = {}

    def put(self, sku: str, quantity: int, price_cents: int) -> Self:
        """Add or replace a line."""
        self.lines[sku] = ModelLine(quantity=quantity, price_cents=price_cents)
        return self


AnyOrder = DataclassOrder | ModelOrder
FORMS: dict[str, type[AnyOrder]] = {"dataclass": DataclassOrder, "pydantic model": ModelOrder}


def line(number: int) -> ItemAdded:
    """Return an event for one of the lines."""
    return ItemAdded(f"sku-{number % LINES}", 1 + number % 3, 1999)


def decide(command: ItemAdded, order: AnyOrder) -> ItemAdded:
    """Accept a line while the order is open."""
    if order.status != "open":
        raise ValueError(f"the order is {order.status}")
    return command


def evolve(order: AnyOrder, event: ItemAdded) -> AnyOrder:
    """Change the order in place."""
    return order.put(event.sku, event.quantity, event.price_cents)
