"""Copies the containers that `rows.write` gets, because a handler may change them before they are sent."""

from collections import OrderedDict, defaultdict, deque
from copy import copy
from typing import Any

COMMON = frozenset([int, str, float, bool, bytes, type(None)])
"""The usual classes of values, which cannot change."""

_WRAPPED = {"psycopg.types.json": "obj", "psycopg2._json": "adapted"}


def copied(value: Any) -> Any:
    """Return a value that later changes of its containers do not reach. Other objects may count by their identity."""
    kind = type(value)
    if kind in COMMON:
        return value
    if kind in (list, tuple):
        return kind(map(copied, value))
    if kind is dict:
        return {key: copied(item) for key, item in value.items()}
    if kind is frozendict:
        return frozendict(copied(dict(value)))
    if isinstance(value, dict | list):
        return _copied_subclass(value)
    for each in kind.__mro__:
        if each.__name__ in ("Json", "Jsonb") and (name := _WRAPPED.get(each.__module__)):
            setattr(value := copy(value), name, copied(getattr(value, name)))
            return value
    return copy(value) if kind in (set, bytearray, deque) else value


def _copied_subclass(value: Any) -> Any:
    """Copy without any method of the subclass: it may have its own constructor, refuse changes, or hide items."""
    kind = type(value)
    base: Any = next(each for each in (OrderedDict, defaultdict, dict, list) if issubclass(kind, each))
    if any(vars(each).get("__slots__") for each in kind.__mro__):
        return value
    try:
        new = base.__new__(kind)
    except TypeError:  # a class of an extension module
        return value
    if base is list:
        list.extend(new, map(copied, list.copy(value)))
    for key, item in () if base is list else base.items(value):
        base.__setitem__(new, key, copied(item))
    if kind.__dictoffset__:
        vars(new).update(vars(value))
    return new
