"""Say where two values differ. The beginnings of two large values would often look the same."""

from collections.abc import Mapping, Sequence
from typing import Any

from crdts.support.shortening import shortened

CONTEXT = 20
"""How many equal characters to show before the first difference of two texts."""


def first_difference(one: Any, other: Any, path: str = "value") -> tuple[str, str, str]:
    """Return the path to the first difference of two unequal values, and what each value has there."""
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        for key in [*one, *other]:
            place = f"{path}[{shortened(key, 40)}]"
            if key not in other:
                return place, shortened(one[key]), "missing"
            if key not in one:
                return place, "missing", shortened(other[key])
            if one[key] != other[key]:
                return first_difference(one[key], other[key], place)
    elif isinstance(one, (set, frozenset)) and isinstance(other, (set, frozenset)):
        return f"{path} without the common elements", shortened([*(one - other)]), shortened([*(other - one)])
    elif isinstance(one, str) and isinstance(other, str):
        if (start := _common_length(one, other) - CONTEXT) > 0:
            return f"{path}[{start}:]", shortened(one[start:]), shortened(other[start:])
    elif isinstance(one, (list, tuple)) and type(one) is type(other):
        index = _common_length(one, other)
        if index < min(len(one), len(other)):
            return first_difference(one[index], other[index], f"{path}[{index}]")
        return f"{path}[{index}:]", shortened(one[index:]), shortened(other[index:])
    return path, shortened(one), shortened(other)


def _common_length(one: Sequence[Any], other: Sequence[Any]) -> int:
    """Return how many items are equal at the start of two sequences."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((index for index, (mine, its) in pairs if mine != its), min(len(one), len(other)))
