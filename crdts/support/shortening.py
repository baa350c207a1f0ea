"""Print values in error messages, cut to a length that people read.

The `repr` of an event of 500 MiB takes seconds, and as much memory again. So this module writes the text piece by piece
and stops when it is long enough. If the text ends before that, the value is small, and its own `repr` is shown.

A class with its own `__repr__` may hide what it contains, such as a password. So this module imitates only the `repr`
of collections, and the one that dataclasses and similar classes generate.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator
from dataclasses import fields
from typing import Any

import msgspec

_OPENINGS: dict[Any, str] = {
    list.__repr__: "[",
    tuple.__repr__: "(",
    set.__repr__: "{",
    frozenset.__repr__: "frozenset({",
    deque.__repr__: "deque([",
    dict.__repr__: "{",
    OrderedDict.__repr__: "OrderedDict({",
}
"""How the text of a collection begins, by the method that writes it."""


def shortened(value: object, length: int = 120) -> str:
    """Return the `repr` of a value, cut to a number of characters."""
    try:
        is_small = type(value) in (int, float) or (type(value) is str and len(value) <= length)  # as most keys are
        text = (None if is_small else _beginning(value, length)) or repr(value)
    except Exception:  # the object itself may be faulty
        text = f"<{type(value).__name__} without a repr>"
    return text if len(text) <= length else text[: length - 1] + "…"


def _beginning(value: object, length: int) -> str | None:
    """Return the beginning of a long text, or None if the text is at most twice as long as what is shown."""
    text = ""
    for piece in _pieces(value, 2 * length):
        text += piece
        if len(text) > 2 * length:
            return text
    return None


def _pieces(value: Any, length: int) -> Iterator[str]:
    """Yield the text of a value in pieces, none much longer than `length` if the text is that of a collection."""
    if isinstance(value, (str, bytes, bytearray)) and len(value) > length:
        yield repr(value[:length])
    elif (opening := _OPENINGS.get(type(value).__repr__)) is not None:
        yield opening
        for number, item in enumerate(value):
            yield ", " if number else ""
            yield from _pieces(item, length)
            if isinstance(value, dict):
                yield ": "
                yield from _pieces(value[item], length)
    elif (shown := _shown_fields(value)) is not None:
        yield f"{type(value).__name__}("
        for number, (name, part) in enumerate(shown):
            yield f"{', ' if number else ''}{name}="
            yield from _pieces(part, length)
    else:
        yield repr(value)


def _shown_fields(value: Any) -> Iterable[tuple[str, Any]] | None:
    """Return the fields in the generated `repr` of an object's class, or None if the class wrote its own `repr`."""
    write: Any = type(value).__repr__
    if write is msgspec.Struct.__repr__ or getattr(write, "__module__", None) == "pydantic.main":
        return ((name, part) for name, part, *_ in value.__rich_repr__())
    if getattr(write, "__module__", None) == "collections" and hasattr(value, "_fields"):
        return zip(value._fields, value, strict=True)
    if "__create_fn__" in getattr(getattr(write, "__wrapped__", None), "__qualname__", ""):
        return ((field.name, getattr(value, field.name)) for field in fields(value) if field.repr)
    if _is_generated_by_attrs(write):
        return ((field.name, getattr(value, field.name)) for field in value.__attrs_attrs__ if field.repr is True)
    return None


def _is_generated_by_attrs(write: Any) -> bool:
    # Newer versions of attrs wrap the generated method. A wrapper of the application may hide fields, so it stays.
    if getattr(write, "__globals__", {}).get("__package__") == "attr":
        write = getattr(write, "__wrapped__", write)
    return getattr(getattr(write, "__code__", None), "co_filename", "").startswith("<attrs generated")
