"""The shape of a type: its fields and their types. If two releases have the same shape, they share stored states."""

from collections.abc import Callable, Collection
from functools import lru_cache, partial
from hashlib import blake2b
from types import UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin, get_type_hints, is_typeddict

from calliope.events.values.parts import field_names
from calliope.runtime.hints import is_alias, written_hints

SHAPE_BYTES = 8

NO_SHAPE = bytes(SHAPE_BYTES)
"""The shape of plain data, which declares no fields."""

SHAPES_REMEMBERED_MAX = 1_024


def shape_of_type(state_type: Any) -> bytes:
    """Return a digest of the fields that a type declares and of their types, including those of nested classes.

    It changes if a field is added, removed or renamed, or gets another type. It does not change with a default, a
    method, the order of the fields, or the name of a class. If the type declares no fields, the result is `NO_SHAPE`.
    """
    return _digest(_described(state_type, is_alias))


shape_of: Callable[[type], bytes] = lru_cache(SHAPES_REMEMBERED_MAX)(shape_of_type)


def former_shape_of(state_type: Any) -> bytes:
    """Return the shape as release 0.2.0 saved it, with only the name of each `type` statement.

    Such a snapshot must stay usable, because the events before it may be deleted.
    """
    return _digest(_described(state_type, lambda hint: is_alias(hint) and type(hint).__module__ != "typing"))


def _digest(described: str) -> bytes:
    return blake2b(described.encode(), digest_size=SHAPE_BYTES).digest() if "{" in described else NO_SHAPE


def _described(
    declared: Any, expands: Callable[[Any], bool], within: tuple[Any, ...] = (), aliases: tuple[Any, ...] = ()
) -> str:
    """Describe a type. `within` has the classes around it, and `aliases` those expanded since the innermost class."""
    if expands(declared) and declared not in aliases:
        return _described(declared.__value__, expands, within, (*aliases, declared))
    if declared in within:  # a class that contains itself
        return f"^{within.index(declared)}"
    origin, arguments = get_origin(declared), get_args(declared)
    describe = partial(_described, expands=expands, within=within, aliases=aliases)
    if origin is Annotated:
        return describe(arguments[0])
    if origin in (Union, UnionType):
        return "|".join(sorted(map(describe, arguments)))
    if origin is not None:
        return f"{describe(origin)}[{','.join(map(describe, arguments))}]"
    names = _names_in(declared) if isinstance(declared, type) else None
    if names is None:
        is_named = isinstance(declared, (type, TypeVar))
        return declared.__name__ if is_named else repr(declared)
    hints, within = _hints_of(declared), (*within, declared)
    fields = sorted(
        f"{name}:{_described(hints.get(name, Any), expands, within)}" for name in names if not name.startswith("__")
    )
    return f"{{{','.join(fields)}}}"


def _names_in(declared: Any) -> Collection[str] | None:
    if is_typeddict(declared):
        return cast(Collection[str], declared.__required_keys__ | declared.__optional_keys__)
    if issubclass(declared, tuple):
        return getattr(declared, "_fields", None)  # of a NamedTuple
    return field_names(declared)


def _hints_of(declared: type) -> dict[str, Any]:
    try:
        return get_type_hints(declared)
    except Exception:  # an annotation uses a name that only exists in the function that defines the class
        return written_hints(declared)
