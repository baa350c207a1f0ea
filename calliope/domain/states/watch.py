"""`Watch`: notices that a function changes objects that it must only read.

A comparison takes as long as the objects are large. So each call earns a little credit, and a comparison spends it: a
program's first calls, and so its tests, are all watched, and later a share of them. That is enough, because a function
with this fault has it every time.
"""

from collections import defaultdict
from collections.abc import Container, Iterable
from itertools import chain, islice
from operator import is_not
from typing import Any

from calliope.domain.states.constants import is_data
from calliope.domain.unshared import COLLECTIONS, attributes_of, is_constant

FIRST_CREDIT = 20_000
"""The number of values that are compared before any call is left out."""

CREDIT_PER_CALL = 2
"""The number of values that are compared for each later call, on average."""

OBJECT_COST = 10
"""Entering an object takes about as long as comparing so many values."""

VALUES_MAX = 1_000
"""A comparison goes from the outside in, and enters no further object when it has so many values."""


def size_of(part: Any) -> int:
    """Return the cost of looking at an object and its elements, as a number of values."""
    return OBJECT_COST + (len(part) if issubclass(type(part), COLLECTIONS) else 0)


class Imprint:
    """The members that an object has now."""

    __slots__ = ("attributes", "elements", "length", "value")

    def __init__(self, value: Any) -> None:
        self.value = value
        self.attributes = attributes_of(value)
        self.length = len(value) if issubclass(type(value), COLLECTIONS) else 0
        elements = chain.from_iterable(value.items()) if issubclass(type(value), dict) else value
        self.elements = list(islice(elements, VALUES_MAX)) if self.length else []

    @property
    def has_changed(self) -> bool:
        """Whether it has other members. What reading can change does not count: caches, and keys of a defaultdict."""
        now, value_class = Imprint(self.value), type(self.value)
        growth = now.length - self.length
        if growth < 0 or (growth and not issubclass(value_class, defaultdict)):
            return True
        return any(map(is_not, now.elements, self.elements)) or any(
            self.attributes[name] is not member
            if name in self.attributes
            else not hasattr(getattr(value_class, name, None), "__get__")  # such as a cached property
            for name, member in now.attributes.items()
            if not name.startswith("_")
        )


class Watch:
    """Takes imprints before the calls of one function.

    Args:
        enters_private: whether the objects in private attributes are watched too.
    """

    def __init__(self, *, enters_private: bool) -> None:
        self._enters_private = enters_private
        self._credit = FIRST_CREDIT

    def imprints_of(self, values: Iterable[Any], skipped: Container[int]) -> list[Imprint]:
        """Return the imprints of values and their parts, or none if this call is left out.

        A service changes when it is used. So objects with the ids in `skipped` are not entered, nor are attributes that
        are not data.
        """
        self._credit += CREDIT_PER_CALL
        if self._credit <= 0:
            return []
        waiting, imprints, least = list(values), dict[int, Imprint](), self._credit - VALUES_MAX
        for value in waiting:
            if self._credit < least:
                break
            if is_constant(value) or id(value) in imprints or id(value) in skipped:
                continue
            imprint = imprints[id(value)] = Imprint(value)
            waiting += imprint.elements
            for name, member in imprint.attributes.items():
                if (self._enters_private or not name.startswith("_")) and is_data(member):
                    waiting.append(member)
            self.spend(OBJECT_COST + len(imprint.elements) + len(imprint.attributes))
        return list(imprints.values())

    def spend(self, value_count: int) -> None:
        """Pay for looking at so many values."""
        self._credit -= value_count
