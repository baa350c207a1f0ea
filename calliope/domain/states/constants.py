"""Finds the objects that `evolve` can put into the states of several aggregates or processes."""

from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from inspect import get_annotations
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from calliope.domain.unshared import COLLECTIONS, for_each_class, is_mutable, members_of, parts_in
from calliope.events.values.parts import field_names

CONTAINERS = (list, dict, set, deque, bytearray)
"""The mutable collections."""

_STANDARD = (*CONTAINERS, defaultdict, OrderedDict)  # other subclasses may belong to a library, such as an ORM


@dataclass(frozen=True)
class Defaults:
    """The mutable defaults of a class, such as `items = []`.

    Attributes:
        attributes: the names of its public attributes that are empty collections, if an object can have its own.
        values: all mutable class attributes, and the defaults of the constructor's arguments.
        names: the names of all mutable class attributes.
    """

    attributes: tuple[str, ...]
    values: tuple[Any, ...]
    names: tuple[str, ...]


@for_each_class
def defaults_of(value_class: Any) -> Defaults | None:
    """Return the mutable defaults of a class, or None. A `ClassVar` or a name in capitals is shared on purpose."""
    if hasattr(value_class, "__pydantic_validator__"):  # pydantic copies defaults, and has class attributes of its own
        return None
    found = {name: (base, value) for base in reversed(value_class.__mro__) for name, value in vars(base).items()}
    attributes = {name: value for name, (base, value) in found.items() if _is_default(base, name, value)}
    arguments = [*getattr(value_class, "__struct_defaults__", ())]
    for constructor in (value_class.__new__, value_class.__init__):
        arguments += getattr(constructor, "__defaults__", None) or ()
        arguments += (getattr(constructor, "__kwdefaults__", None) or {}).values()
    values = (*attributes.values(), *(value for value in arguments if is_data(value) and is_mutable(value)))
    names = [name for name, value in attributes.items() if is_empty(value) and not name.startswith("_")]
    return Defaults(tuple(names) if value_class.__dictoffset__ else (), values, tuple(attributes)) if values else None


def _is_default(base: type, name: str, value: Any) -> bool:
    if name.endswith("_") or name.isupper() or name == "_field_defaults":
        return False
    if str(base.__module__).startswith("pydantic."):  # its classes of URLs keep their constraints in this way
        return False
    if type(value) not in _STANDARD and (field_names(type(value)) is None or not is_mutable(value)):
        return False
    try:
        return "ClassVar" not in str(get_annotations(base).get(name))
    except NameError:  # an annotation names a class that only type checkers import
        return False


def named_by(*code: Any) -> Iterator[tuple[str, Any]]:
    """Yield the names and values that functions or classes use, themselves or through other code of their modules."""
    waiting: list[Any] = [each.func if isinstance(each, partial) else each for each in code]
    waiting = [each.__func__ if isinstance(each, MethodType) else each for each in waiting]
    modules, seen = {getattr(each, "__module__", None) for each in waiting}, set[int]()
    for each in waiting:
        if id(each) in seen or not issubclass(type(each), (FunctionType, type)):
            continue
        if each.__module__ not in modules:
            continue
        seen.add(id(each))
        if isinstance(each, type):
            waiting += [value for name, value in vars(each).items() if name[:2] != "__"]
            continue
        variables = _variables_of(each)
        waiting += [value for _, value in variables]
        yield from variables


def _variables_of(function: FunctionType) -> list[tuple[str, Any]]:
    names = _names_in(function.__code__)
    found = [(name, function.__globals__[name]) for name in names if name in function.__globals__]
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable is not set yet
            found.append((name, cell.cell_contents))
    holders = [vars(value) for _, value in found if issubclass(type(value), (type, ModuleType))]
    return found + [(name, holder[name]) for holder in holders for name in names if name in holder]


def _names_in(code: CodeType) -> list[str]:
    inner = [name for each in code.co_consts if isinstance(each, CodeType) for name in _names_in(each)]
    return [name for name in (*code.co_names, *inner) if not name.startswith("__")]


def services_in(initial: Any, resources: list[Any]) -> list[Any]:
    """Return the objects in a state that are not data, and hold a part that cannot be copied, such as a lock."""
    others = [part for part in parts_in(initial) if part is not initial and not is_data(part)] if resources else []
    insides = [(part, set(map(id, parts_in(part)))) for part in others]
    return [part for part, inside in insides if id(initial) not in inside and not inside.isdisjoint(map(id, resources))]


def is_data(value: Any) -> bool:
    """Return whether a value is a collection, an array, or a record such as a dataclass."""
    value_class = type(value)
    is_collection = issubclass(value_class, COLLECTIONS + CONTAINERS) or hasattr(value_class, "__array_interface__")
    return is_collection or field_names(value_class) is not None


def is_empty(value: Any) -> bool:
    """Return whether a value is a mutable collection without elements."""
    return issubclass(type(value), CONTAINERS) and not value


def is_token(value: Any) -> bool:
    """Return whether a value equals only itself and has only immutable attributes, like a member of an enum."""
    value_class: Any = type(value)
    is_unique = value_class.__eq__ is object.__eq__ and not hasattr(value_class, "__deepcopy__")
    return is_unique and not is_data(value) and is_mutable(value) and not is_mutable(tuple(members_of(value)))


def is_sentinel(value: Any) -> bool:
    """Return whether a token has no attributes at all, not even in its class."""
    names = [name for base in type(value).__mro__ for name in vars(base)]
    return not members_of(value) and all(name.startswith("__") for name in names)
