"""Finds what an object holds beside its elements and attributes: behind a view, in a closure, or in the fields of C."""

from array import array
from collections import Counter
from collections.abc import Container
from contextlib import suppress
from gc import get_referents
from sys import getrefcount
from traceback import walk_tb
from types import BuiltinFunctionType, FunctionType, MappingProxyType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from calliope.domain.unshared import COLLECTIONS, for_each_class, is_mutable

WRAPPERS = frozenset({MappingProxyType, FunctionType, BuiltinFunctionType, MethodType})
"""The classes of objects that never change, but may stand for one that does."""


def wrapped_by(wrapper: Any) -> list[Any]:
    """Return the objects behind a view, a method or a closure that the program can change."""
    if isinstance(wrapper, MappingProxyType):
        behind, private = get_referents(wrapper), MappingProxyType[str, str]({})
        probe = get_referents(private)
        return behind if type(behind[0]) is not dict or getrefcount(behind[0]) > getrefcount(probe[0]) else []
    if isinstance(wrapper, FunctionType):
        behind = []
        for cell in wrapper.__closure__ or ():
            with suppress(ValueError):  # the variable is not set yet
                behind.append(cell.cell_contents)
    else:
        behind = [wrapper.__self__]
    return [each for each in behind if type(each) is not ModuleType and is_mutable(each)]


def opaque_among(parts: dict[int, Any]) -> list[Any]:
    """Return the parts of a state that can change although the members of all parts stay the same."""
    classes = set(filter(_may_be_opaque, set(map(type, parts.values()))))
    return [part for part in parts.values() if type(part) in classes and _is_opaque(part, parts)] if classes else []


def references_of(error: BaseException, skipped: Container[int]) -> Counter[int]:
    """Count by id the references that end with a caught error: those of its frames, and of all that only they hold."""
    owned: list[Any] = [error, *[frame for frame, _ in walk_tb(error.__traceback__)][1:]]  # the first has caught it
    seen, counts, probe = set(map(id, owned)), Counter[int](), {0: object()}
    own = getrefcount(probe[0])  # depends on the version of Python
    for holder in owned:
        counts.update(map(id, get_referents(holder)))
        held = {id(each): each for each in get_referents(holder) if id(each) not in seen and id(each) not in skipped}
        for key in held:
            if getrefcount(held[key]) - own <= counts[key]:
                seen.add(key)
                owned.append(held[key])
    return counts


@for_each_class
def is_array(value_class: type) -> bool:
    """Return whether the objects of a class keep their elements as bytes."""
    is_of_numpy = hasattr(value_class, "__array_interface__") and hasattr(value_class, "tobytes")
    return is_of_numpy or issubclass(value_class, (bytearray, array))


def _is_opaque(part: Any, parts: dict[int, Any]) -> bool:
    if type(part) in WRAPPERS:
        return any(id(each) not in parts for each in wrapped_by(part))
    return not is_array(type(part)) or getattr(getattr(part, "dtype", None), "hasobject", False)


@for_each_class
def _may_be_opaque(value_class: Any) -> bool:
    if hasattr(value_class, "__del__"):  # see `layout_of`
        return True
    if issubclass(value_class, (*COLLECTIONS, SimpleNamespace, str, bytes)) or hasattr(
        value_class, "__struct_fields__"
    ):
        return False
    is_value = value_class.__hash__ not in (None, object.__hash__) and not hasattr(value_class, "__len__")
    return value_class in WRAPPERS or (not is_value and any(map(_adds_fields_of_c, value_class.__mro__[:-1])))


def _adds_fields_of_c(base: Any) -> bool:
    is_larger = base.__basicsize__ > base.__base__.__basicsize__
    return is_larger and "__slots__" not in vars(base) and "__weakref__" not in vars(base)
