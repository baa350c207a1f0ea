"""`remembered`: reads the same code once, although a program may make new functions from it for each request.

A lambda, a closure or a `partial` is a new object each time. Two of them count as the same if they have the same
compiled code and module, and equal small data. All other objects are compared by identity.
"""

from collections.abc import Callable, Hashable
from decimal import Decimal
from functools import lru_cache, partial
from types import FunctionType, MethodType, NoneType
from typing import Any
from weakref import ref

from calliope.runtime.functions.bytecode import closure_of, code_of, defaults_of, globals_of

DIGESTS_REMEMBERED_MAX = 256

_KEY_PARTS = 128
"""Values beyond this number are compared by identity. That also ends a cycle."""

_PLAIN = frozenset({NoneType, bool, int, float, str, bytes, Decimal})


def remembered(compute: Callable[[], bytes], values: list[Any], label: Hashable) -> bytes:
    """Return the digest that `compute` has returned for the same values and an equal label, or call it."""
    key, objects = _key_of(values)
    slot = _slot_for((label, *key))
    # An id names an object only while the object lives.
    if slot and all(each() is not None for each in slot[0][1]):
        return slot[0][0]
    digest = compute()
    slot[:] = [(digest, [*map(_reference_to, objects)])]
    return digest


@lru_cache(DIGESTS_REMEMBERED_MAX)
def _slot_for(_key: Hashable) -> list[tuple[bytes, list[Callable[[], Any]]]]:
    return []


def _key_of(values: list[Any]) -> tuple[list[Hashable], list[Any]]:
    """Return the parts of a key, and the objects whose ids are among them."""
    key, objects, waiting = list[Hashable](), [], [*values]
    for value in waiting:
        if type(value) in _PLAIN:
            key.append(repr(value))  # 1 equals 1.0 and True
        elif (parts := _parts_of(value)) is not None and len(waiting) + len(parts) <= _KEY_PARTS:
            key.append((type(value), len(parts)))
            waiting += parts
            if type(value) is FunctionType:
                objects += (code := code_of(value), variables := globals_of(value))
                key += (id(code), id(variables))
        else:
            objects.append(value)
            key.append(id(value))
    return key, objects


def _parts_of(value: Any) -> list[Any] | None:
    kind = type(value)
    if kind is FunctionType and not vars(value):  # a decorator keeps the wrapped function or the handlers there
        return [*closure_of(value).values(), *defaults_of(value).values()]
    if kind is MethodType:
        return [value.__func__, value.__self__]
    if kind is partial:
        return [value.func, value.args, value.keywords]
    if kind in (tuple, list, dict, frozendict) and len(value) <= _KEY_PARTS:
        return [*value] if kind in (tuple, list) else [*value, *value.values()]
    return None


def _reference_to(value: Any) -> Callable[[], Any]:
    """Keep an object alive only if it has no weak references. It may hold a whole request."""
    try:
        return ref(value)
    except TypeError:
        return lambda: value
