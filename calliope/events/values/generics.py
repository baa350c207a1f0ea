"""Finds the types of the fields of a generic class: its arguments, and those of its bases, replace their variables."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Generic, TypeVar, get_args, get_origin

from crdts.elements.marks import hints_of


def filled_hints(hint: Any, written: Mapping[str, Any], unfilled: Callable[[TypeVar], Any]) -> dict[str, Any]:
    """Return the type of each field.

    Args:
        hint: a class, with or without arguments.
        written: the annotations of its fields, by name.
        unfilled: returns the type for a variable without an argument.
    """

    def filled(part: Any, arguments: Mapping[Any, Any]) -> Any:
        if isinstance(part, TypeVar):
            return arguments[part] if part in arguments else unfilled(part)
        if get_origin(part) is not None and (variables := getattr(part, "__parameters__", ())):
            with suppress(TypeError):  # not all variables stand for one type each, as `*Ts` and `**P`
                return part[tuple([filled(each, arguments) for each in variables])]
        return part

    declared = get_origin(hint) or hint
    given = {declared: _by_variable(declared, get_args(hint))}  # by class, because classes can share a `TypeVar`
    for owner in declared.__mro__:
        for base in vars(owner).get("__orig_bases__", ()):
            if (origin := get_origin(base)) is not None:
                given[origin] = _by_variable(origin, [filled(each, given.get(owner, {})) for each in get_args(base)])
    types = {}
    for name, annotation in written.items():
        # The last class with the same annotation has declared the field.
        owners = [each for each in declared.__mro__ if hints_of(each).get(name) == annotation]
        types[name] = filled(annotation, given.get(owners[-1] if owners else declared, {}))
    return types


def hints_from_bases(declared: type) -> dict[str, Any]:
    """Return the types of the fields that the arguments of generic bases may change; nothing without such a base."""
    if any(getattr(each, "__pydantic_generic_metadata__", {}).get("args") for each in declared.__mro__):
        return dict(hints_of(declared))  # pydantic makes a class of `Base[Line]`, and fills its fields itself
    bases = [base for each in declared.__mro__ for base in vars(each).get("__orig_bases__", ())]
    if all(get_origin(base) in (None, Generic) for base in bases):
        return {}
    written = hints_of(declared)
    filled = filled_hints(declared, written, lambda variable: variable)
    return {name: hint for name, hint in filled.items() if hint != written[name]}


def bound_of(variable: TypeVar) -> Any:
    """Return the bound of a variable; `Any` if it has none, or if only a type checker knows it."""
    try:
        return variable.__bound__ or Any
    except NameError:
        return Any


def limits_of(variable: TypeVar) -> list[Any]:
    """Return the types that a variable names: its bound, its constraints and its default."""
    found = [bound_of(variable)]
    with suppress(NameError):  # only a type checker knows them
        found += [*variable.__constraints__, *([variable.__default__] if variable.has_default() else [])]
    return found


def key_of(hint: Any) -> Any:
    """Return what identifies a type. A generic alias that contains itself unfolds to new, equal objects for ever."""
    try:
        hash(hint)
    except TypeError:  # such as an Annotated type with a dict in its metadata
        return id(hint)
    return hint


def _by_variable(generic: Any, arguments: Any) -> dict[Any, Any]:
    return dict(zip(getattr(generic, "__parameters__", ()), arguments, strict=False)) if arguments else {}
