"""`remembered`: reads the same code once, although a program may make new functions from it for each request.

A lambda, a closure or a `partial` is a new object each time. Two of them count as the same if they have the same
compiled code and module, and equal small data. All other objects are compared by identity.
"""

from collections.abc import Callable, Hashable
from decimal import Decimal
from functools import lru_cache, partial
from types import FunctionType, MethodType, NoneType
from typing import Any, NamedTuple
from weakref import ref

from calliope.runtime.functions.bytecode import closure_of, code_of, defaults_of, globals_of, holds_values

DIGESTS_REMEMBERED_MAX = 256

_KEY_PARTS = 128
"""Values beyond this number are compared by identity. That also ends a cycle."""

_PLAIN = frozenset({NoneType, bool, int, float, str, bytes, Decimal})


class _Entry(NamedTuple):
    """A digest, with the objects whose ids are in its key. An id names an object only while that lives."""

    digest: bytes
    kept: list[Any]
    references: list[ref[Any]]


def remembered(compute: Callable[[], bytes], values: list[Any], label: Hashable) -> bytes:
    """Return the digest that `compute` has returned for the same values and an equal label, or call it."""
    key, kept, objects = list[Any]([label]), list[Any](), list[Any]()
    waiting = [*values]
    for value in waiting:
        kind = type(value)
        if kind in _PLAIN:
            key.append(repr(value))  # 1 equals 1.0 and True
        elif (parts := _parts_of(value)) is None or len(waiting) + len(parts) > _KEY_PARTS:
            key.append(id(value))
            objects.append(value)
        elif kind is FunctionType:
            code, variables = code_of(value), globals_of(value)
            key.append((id(code), id(variables), len(parts)))
            kept += code, variables
            waiting += parts
        else:
            key.append((kind, len(parts)))
            waiting += parts
    slot = _slot_for(*key)
    if slot and (not objects or all(each() is not None for each in slot[0].references)):
        return slot[0].digest
    entry = _Entry(compute(), kept, [])
    for value in objects:
        try:
            entry.references.append(ref(value))  # it may hold a whole request
        except TypeError:
            kept.append(value)
    slot[:] = [entry]
    return entry.digest


@lru_cache(DIGESTS_REMEMBERED_MAX)
def _slot_for(*_key: Hashable) -> list[_Entry]:
    return []


def _parts_of(value: Any) -> list[Any] | None:
    kind = type(value)
    if kind is FunctionType and not vars(value):  # a decorator keeps the wrapped function or the handlers there
        return [*closure_of(value).values(), *defaults_of(value).values()] if holds_values(value) else []
    if kind is MethodType:
        return [value.__func__, value.__self__]
    if kind is partial:
        return [value.func, value.args, value.keywords]
    if kind in (tuple, list, dict, frozendict) and len(value) <= _KEY_PARTS:
        return [*value] if kind in (tuple, list) else [*value, *value.values()]
    return None
