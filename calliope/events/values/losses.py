"""Finds what a snapshot loses although its state reads back equal: a time's zone, or an attribute that is no field.

An event may lose these, because `evolve` gets it as it was stored. But `evolve` goes on computing with its state, so
an aggregate that was loaded from such a snapshot would differ from one that was loaded from its events.
"""

from collections.abc import Callable, Collection
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from inspect import getattr_static
from itertools import chain
from typing import Any
from uuid import UUID

from calliope.events.values.changes import compared
from calliope.events.values.parts import CLASSES_REMEMBERED_MAX, field_names

_FLAT = frozenset({type(None), bool, int, float, str, bytes, date, Decimal, UUID})
_MISSING = object()

_ZONE = (
    "the state has a time in a zone such as ZoneInfo, and a snapshot keeps only its UTC offset. Let `evolve` keep the"
    " time in UTC, and the name of the zone in a field"
)


def check_nothing_lost(state: Any, read: Callable[[], Any]) -> None:
    """Raise `ValueError` if a state has more than its snapshot keeps. The error shows no values.

    Args:
        state: a state that can be encoded, so it has no cycle.
        read: decodes its snapshot. It is called only for a suspicious state, whose class may restore what was lost.
    """
    waiting = [(state, read())] if _is_suspicious(state) else []
    while waiting:
        part, read_part = waiting.pop()
        if type(part) in _FLAT:
            continue
        if isinstance(part, datetime) and _has_zone(part) and not _has_zone(read_part):
            raise ValueError(_ZONE)
        for name in _other_attributes(type(part), [part]):
            if _differ(getattr(part, name, _MISSING), getattr(read_part, name, _MISSING)):
                raise ValueError(
                    f"the attribute {name!r} of {type(part).__name__} is no field, so a snapshot does not keep it."
                    " Declare it as a field, or compute it in a cached_property"
                )
        waiting += compared(part, read_part) or ()


def _is_suspicious(state: Any) -> bool:
    """Return whether a state has a time with a zone, or an attribute that is no field."""
    level = [state]
    while level:  # a class at a time: a loop over single objects takes several times as long
        inner, classes = list[Any](), set[Any](map(type, level))
        for each in classes - _FLAT:
            values = level if len(classes) == 1 else [value for value in level if type(value) is each]
            if issubclass(each, datetime):
                if any(map(_has_zone, values)):
                    return True
            elif (names := field_names(each)) is not None:
                if _other_attributes(each, values):
                    return True
                for name in names:
                    inner += [getattr(value, name, None) for value in values]
            elif issubclass(each, (list, tuple, set, frozenset, dict)):
                inner += chain.from_iterable(values)
                if issubclass(each, dict):
                    inner += chain.from_iterable(map(dict.values, values))
        level = inner
    return False


def _has_zone(at: datetime) -> bool:
    """Return whether the UTC offset of a time depends on the date. Only a fixed offset is known without one."""
    return at.tzinfo is not None and at.tzinfo.utcoffset(None) is None


def _other_attributes(value_class: Any, values: Collection[Any]) -> set[str]:
    """Return the names of the attributes that some objects of a class have beside their fields."""
    if (names := field_names(value_class)) is None:
        return set()
    found = set[str]().union(*map(vars, values)) if value_class.__dictoffset__ else set()
    found.update(getattr(value_class, "__private_attributes__", ()))  # pydantic
    return {name for name in found.difference(names) if not _is_computed(value_class, name)}


@lru_cache(CLASSES_REMEMBERED_MAX)
def _is_computed(value_class: Any, name: str) -> bool:
    # By name, because Django and other libraries have their own cached properties.
    return name.startswith("__") or type(getattr_static(value_class, name, None)).__name__ == "cached_property"


def _differ(value: object, read: object) -> bool:
    """Compare two attributes. Objects without their own `==`, such as locks, count as equal."""
    return type(value) is not type(read) or (type(value).__eq__ is not object.__eq__ and bool(value != read))
