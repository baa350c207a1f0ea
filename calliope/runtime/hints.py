"""Reads type hints, also behind aliases and with names that are not defined."""

import typing
from annotationlib import Format, get_annotations
from typing import Any, NewType, TypeAliasType, get_args, get_origin


def is_alias(hint: Any) -> bool:
    """Return whether a hint is the name from a `type` statement, or a `TypeAliasType`."""
    return isinstance(hint, TypeAliasType)


def unaliased(hint: Any) -> Any:
    """Return the type that an alias or a `NewType` stands for, with its arguments; return other hints as they are."""
    if is_alias(hint):
        return unaliased(hint.__value__)
    if isinstance(hint, NewType):
        return unaliased(hint.__supertype__)
    alias = get_origin(hint)
    if not is_alias(alias):
        return hint
    value, given = alias.__value__, dict(zip(alias.__type_params__, get_args(hint), strict=False))
    if isinstance(value, typing.TypeVar):
        return unaliased(given.get(value, value))
    arguments = tuple(given.get(each, each) for each in getattr(value, "__parameters__", ()))
    return unaliased(value[arguments] if arguments else value)


def written_hints(declared: type) -> dict[str, Any]:
    """Return the annotations of a class and its bases, even if they use names that are not defined."""
    found = [get_annotations(each, format=Format.FORWARDREF) for each in reversed(declared.__mro__)]
    return {name: hint for each in found for name, hint in each.items()}
