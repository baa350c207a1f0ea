"""Finds *common* objects: mutable ones that `evolve` can put into the states of several aggregates or processes."""

from collections import deque
from collections.abc import Sized
from contextlib import suppress
from dataclasses import dataclass
from inspect import get_annotations, getclosurevars
from operator import is_not
from types import FunctionType
from typing import Any

from calliope.domain.unshared import for_each_class, is_mutable, members_of
from calliope.events.values.parts import field_names

_CONTAINERS = (list, dict, set, deque, bytearray)


class Common:
    """A common object, and the members that it had at first.

    Attributes:
        value: the object.
        is_copied: whether a state gets a copy in its place. If not, it is only watched for changes.
    """

    __slots__ = ("_members", "is_copied", "value")

    def __init__(self, value: Any, *, is_copied: bool) -> None:
        self.is_copied = is_copied
        self.value = value  # keeps its id from being used again
        self._members = tuple(members_of(value))

    @property
    def has_changed(self) -> bool:
        """Whether it has other members now. An added attribute does not count: it may be a cached property."""
        members = members_of(self.value)
        is_resized = isinstance(self.value, Sized) and len(members) != len(self._members)
        return is_resized or any(map(is_not, members, self._members))


@dataclass(frozen=True)
class Defaults:
    """The mutable defaults of a class, such as `items = []`.

    Attributes:
        attributes: the names of the collections among its attributes that an object can replace with its own.
        values: all mutable class attributes, and the defaults of the constructor's arguments.
    """

    attributes: tuple[str, ...]
    values: tuple[Any, ...]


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
    values = (*attributes.values(), *filter(_is_mutable_data, arguments))
    names = [name for name, value in attributes.items() if is_collection(value) and value_class.__dictoffset__]
    return Defaults(tuple(names), values) if values else None


def named_by(function: Any) -> list[Any]:
    """Return the classes and the mutable data that a function names, itself or through functions of its module."""
    found: list[Any] = []
    functions = [function]
    for each in functions:
        with suppress(TypeError, ValueError):  # it is another kind of callable, or a variable is not set yet
            names = getclosurevars(each)
            for value in (*names.globals.values(), *names.nonlocals.values()):
                if issubclass(type(value), type) or _is_mutable_data(value):
                    found.append(value)
                elif type(value) is FunctionType and value.__module__ == each.__module__ and value not in functions:
                    functions.append(value)
    return found


def _is_default(base: type, name: str, value: Any) -> bool:
    if name.endswith("_") or name.isupper() or name == "_field_defaults" or not _is_mutable_data(value):
        return False
    try:
        return "ClassVar" not in str(get_annotations(base).get(name))
    except NameError:  # an annotation names a class that only type checkers import
        return False


def _is_mutable_data(value: Any) -> bool:
    is_record = issubclass(type(value), tuple) or field_names(type(value)) is not None
    return is_collection(value) or (is_record and is_mutable(value))


def is_collection(value: Any) -> bool:
    """Return whether a value is a mutable collection of the standard library, or an array."""
    return issubclass(type(value), _CONTAINERS) or hasattr(type(value), "__array_interface__")
