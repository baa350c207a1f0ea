"""The benchmarks' events: plain dataclasses for a customer's order."""

from dataclasses import dataclass
from functools import reduce
from typing import Any

import msgspec


@dataclass(frozen=True, slots=True)
class ItemAdded:
    """An item was added to the order."""

    sku: str
    quantity: int
    price_cents: int


def item(number: int) -> ItemAdded:
    """Return a sample event; all have the same shape."""
    return ItemAdded(f"sku-{number % 1000}", 1 + number % 3, 1999)


PAYLOAD: bytes = msgspec.msgpack.encode(item(123))
"""The stored form of a sample event."""


def add_up(total: int, event: ItemAdded) -> int:
    """Return the order's total with this event added."""
    return total + event.quantity * event.price_cents


decode_payload = msgspec.msgpack.Decoder(ItemAdded).decode


class RawFold:
    """Adds up rows fetched directly from the database."""

    def __init__(self) -> None:
        self.total = 0

    def consume(self, fetched: Any) -> None:
        """Decode the payloads (the last but one column) and fold them."""
        self.total = reduce(add_up, [decode_payload(row[5]) for row in fetched], self.total)
