"""`Originals`: gives back to the values of a copy what pycrdt takes from them.

pycrdt shuffles the keys of objects, rounds numbers in formats and embeds, and drops the `meta` of subdocuments. Python
cannot see which item a value comes from, so an object is recognised by its keys, and a subdocument by its id.
"""

import json
import math
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from calliope.web.documents.checking import ARRAY, OBJECT, read_value
from calliope.web.documents.encoding import NESTING_MAX, Order, Reader, block
from calliope.web.documents.outlines import outlined

_Arrange = Callable[[Iterable[str]], Order]
_ROUNDING_STEPS = sorted(range(-8, 9), key=abs)


class Originals:
    """What the updates of one copy contain, and what Python has written into it."""

    def __init__(self) -> None:
        self._orders: dict[frozenset[str], Order] = {}
        self._written: dict[frozenset[str], list[Order]] = {}
        self._floats: set[float] = set()
        self._subdocuments: dict[bytes, bytes] = {}

    def add(self, update: bytes) -> None:
        """Note the values of an update."""
        outline = outlined(update)
        self._floats |= outline.floats
        for order in outline.orders:
            self._orders[frozenset(order)] = tuple(dict.fromkeys(order))  # an encoded object can repeat a key
        for form, start, stop in outline.values if outline.has_subdocuments else ():
            if form == "subdocument":
                self._subdocuments[Reader(update, start).block()] = update[start:stop]

    def add_written(self, value: Any) -> None:
        """Note a value that Python has written."""
        if isinstance(value, dict):
            self._orders[frozenset(value)] = tuple(value)
            self._written.setdefault(frozenset(value), []).append(tuple(value))
            self.add_written(list(value.values()))
        elif isinstance(value, list | tuple):
            for each in value:
                self.add_written(each)
        elif isinstance(value, float):
            self._floats.add(value)

    def of(self, value: Any, *, is_json: bool = False) -> Any:
        """Return the original of a value from pycrdt."""
        return self._rebuilt(value, self._known_order, is_json=is_json)

    def put_back(self, update: bytes) -> bytes:
        """Return an update of the copy's own changes with the original values."""
        used = Counter[frozenset[str]]()

        def next_order(names: Iterable[str]) -> Order:
            orders = self._written.get(keys := frozenset(names))
            used[keys] += 1
            return orders[min(used[keys], len(orders)) - 1] if orders else self._known_order(names)

        pieces, copied = list[bytes](), 0
        for form, start, stop in outlined(update).values:
            reader = Reader(update, start)
            if form == "plain":
                value = _encoded(parsed_value(reader), next_order)
            elif form == "json":
                rebuilt = self._rebuilt(json.loads(reader.block()), next_order, is_json=True)
                value = block(json.dumps(rebuilt, ensure_ascii=False, separators=(",", ":")).encode())
            else:
                value = self._subdocuments.get(reader.block(), update[start:stop])
            pieces += [update[copied:start], value]
            copied = stop
        return b"".join([*pieces, update[copied:]])

    def _known_order(self, names: Iterable[str]) -> Order:
        return self._orders.get(frozenset(names)) or tuple(names)

    def _rebuilt(self, value: Any, arrange: _Arrange, *, is_json: bool) -> Any:
        if isinstance(value, dict):
            return {key: self._rebuilt(value[key], arrange, is_json=is_json) for key in arrange(value)}
        if isinstance(value, list | tuple):
            return type(value)(self._rebuilt(each, arrange, is_json=is_json) for each in value)
        if is_json and isinstance(value, float):
            near = (value + steps * math.ulp(value) for steps in _ROUNDING_STEPS)
            return next((each for each in near if each in self._floats), value)
        return value


def parsed_value(reader: Reader) -> tuple[bytes, Any]:
    """Return the first bytes of a plain value, and its parsed members."""
    start = reader.index
    if (tag := reader.byte()) not in (OBJECT, ARRAY):
        reader.index = start
        read_value(reader, NESTING_MAX)
        return reader.since(start), []
    members, head = range(reader.number()), reader.since(start)
    if tag == OBJECT:
        return head, {reader.text(): parsed_value(reader) for _ in members}
    return head, [parsed_value(reader) for _ in members]


def _encoded(parsed: tuple[bytes, Any], arrange: _Arrange) -> bytes:
    head, members = parsed
    if isinstance(members, dict):
        return head + b"".join(block(key.encode()) + _encoded(members[key], arrange) for key in arrange(members))
    return head + b"".join(_encoded(each, arrange) for each in members)
