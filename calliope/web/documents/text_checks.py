"""Checks the arguments of changes to the texts of a `CheckedDoc`.

pycrdt counts UTF-8 bytes. With an index inside a character, it deletes too much, inserts elsewhere, or writes an item
that never applies. The update does not always show that, and pycrdt has no hook for the texts that it creates. So this
module wraps five public methods of `Text` and `XmlText`. In any other `Doc` they behave as before.
"""

import json
from collections.abc import Callable
from functools import wraps
from typing import Any

from pycrdt import Doc, Text, XmlText

from calliope.web.documents.errors import DocumentError


class CheckedDoc(Doc[Any]):
    """A `Doc` whose texts raise `DocumentError` before a change that pycrdt would get wrong."""


def _insert(text: Text, index: int, value: Any, attrs: Any = None) -> None:
    _check_indexes(text, index)
    _check_json(dict(attrs or {}))
    if not isinstance(value, str) and not hasattr(value, "is_prelim"):
        _check_json(value)


def _format(text: Text, start: int, stop: int, attrs: Any) -> None:
    _check_indexes(text, start, stop)
    _check_json(dict(attrs))


def _replace(text: Text, key: Any, value: Any = None) -> None:
    if isinstance(key, slice):
        _check_indexes(text, key.start, key.stop)
    elif isinstance(key, int):
        _check_indexes(text, key, key + 1)


def _check_indexes(text: Text | XmlText, *indexes: int | None) -> None:
    length = len(text)
    if not (inner := [index for index in indexes if index and 0 < index < length]):
        return
    # The `str` of an `XmlText` has tags for its formats. No `str` has the embeds, which count as one byte each.
    if isinstance(text, XmlText) or len(encoded := str(text).encode()) != length:
        encoded = b"".join(piece.encode() if isinstance(piece, str) else b" " for piece, _ in text.diff())
    for index in inner:
        if b"\x80" <= encoded[index : index + 1] < b"\xc0":
            raise DocumentError(
                f"the index {index} lies inside a character, because pycrdt counts UTF-8 bytes; use len(text) for the "
                "end, and len(prefix.encode()) for the place after a prefix"
            )


def _check_json(value: Any) -> None:
    try:
        json.dumps(value, allow_nan=False)
    except (TypeError, ValueError) as error:
        raise DocumentError(f"a format or an embed must be JSON, but is {value!r:.100}: {error}") from None


def _checked(method: Callable[..., Any], check: Callable[..., None]) -> Callable[..., Any]:
    @wraps(method)
    def call(text: Text, *arguments: Any, **named: Any) -> Any:
        if text.is_integrated and isinstance(text.doc, CheckedDoc):
            check(text, *arguments, **named)
        return method(text, *arguments, **named)

    return call


_CHECKS: dict[str, Callable[..., None]] = {
    "insert": _insert,
    "insert_embed": _insert,
    "format": _format,
    "__delitem__": _replace,
    "__setitem__": _replace,
}
for _type in (Text, XmlText):
    for _name in _CHECKS.keys() & dir(_type):
        setattr(_type, _name, _checked(getattr(_type, _name), _CHECKS[_name]))
