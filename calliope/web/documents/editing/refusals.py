"""Raises `DocumentError` before a change that pycrdt would get wrong; `copies.py` says why, and calls these checks."""

import json
from typing import Any

from pycrdt import Array, Map, Text, XmlText

from calliope.web.documents.errors import DocumentError


def check_insert(text: Text, index: int, value: Any, attrs: Any = None) -> None:
    """Check an insertion of letters or of an embed."""
    _check_indexes(text, index)
    _check_json(dict(attrs or {}))
    check_set(text, index, value)
    if not isinstance(value, str) and not hasattr(value, "is_prelim"):
        _check_json(value)


def check_format(text: Text, start: int, stop: int, attrs: Any) -> None:
    """Check a change of formats."""
    _check_indexes(text, start, stop)
    _check_json(dict(attrs))


def check_set(parent: Any, key: Any, value: Any) -> None:
    """Check a value that is put into a shared type."""
    if not hasattr(value, "is_integrated"):
        return
    if not value.is_integrated:  # one empty type may serve for many, as in `dict.fromkeys(names, Array())`
        value.began_empty = isinstance(value, Array | Map | Text) and not value.prelim
    elif not getattr(value, "began_empty", False) or len(value):
        raise DocumentError(
            f"this {type(value).__name__} is already in a document, and pycrdt would insert an empty one at "
            f"{key!r:.100}. Insert a new one with the same content; for `parent[key] += …`, use `insert` or `extend`"
        )


def check_replace(text: Text, key: Any, value: Any = None) -> None:
    """Check a removal or a replacement in a text."""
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
    if len(encoded) != length and not encoded.isascii():  # pycrdt shows an embed that is a str like letters
        return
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
