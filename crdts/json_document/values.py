"""Documents as *plain values*: dicts with sorted keys, lists, and the stored forms of single values.

So two plain values are the same exactly if their bytes are, and msgspec compares and copies them at the speed of C.
"""

import marshal
from itertools import compress, count, filterfalse, repeat
from operator import eq, ne
from typing import Any

import msgspec

from crdts.causality.allowance import UNLIMITED
from crdts.causality.bounded import TooLargeError, encode_within
from crdts.causality.encoded_value import EncodedValue, from_extension
from crdts.causality.wire import VALUES_DEEP_MAX, encode
from crdts.elements import INT_MAX, INT_MIN, freeze, thaw
from crdts.elements.atoms import text_key
from crdts.elements.classes import NAMES
from crdts.elements.marks import refuse_personal
from crdts.json_document.cells import MISSING
from crdts.support.shortening import shortened

DOCUMENT_BYTES_MAX = 8 * 1024 * 1024
"""The size of a document that `Json.set` takes, in msgpack."""

_NOT_COMPARABLE = (TypeError, ValueError, ArithmeticError)
"""What the shortcuts for unchanged parts raise for other values, such as arrays of NumPy. These take the long way."""

_decode = msgspec.msgpack.Decoder(ext_hook=lambda code, data: thaw(from_extension(code, data))).decode
_encode_sorted = msgspec.msgpack.Encoder(order="deterministic").encode
_measure_into = msgspec.msgpack.Encoder(
    enc_hook=lambda part: part.data if type(part) is EncodedValue else None
).encode_into


class _UnstorableError(Exception):
    """Carries an error out of the recursion, and collects the keys and indexes above its place."""

    def __init__(self, error: TypeError | ValueError) -> None:
        self.error, self.steps = error, list[Any]()


def plain_of(document: Any, name: str = "document", known: Any = None) -> Any:
    """Return a document as a plain value.

    Args:
        document: The document.
        name: What errors call it.
        known: A plain value that is probably much like it. The result shares the parts that are found unchanged.

    Raises:
        TypeError, ValueError: It cannot be stored. The error says where, or names the limit.
    """
    _check_size(document, name)
    try:
        # The limits of an update are for the differences, not for the whole document.
        return UNLIMITED.call(lambda value: _plain(value, known, 0), document)
    except _UnstorableError as failure:
        place = name + "".join(f"[{shortened(step, 40)}]" for step in reversed(failure.steps))
        kind = TypeError if isinstance(failure.error, TypeError) else ValueError
        raise kind(f"{place} cannot be stored, and nothing has changed: {failure.error}") from None


def copy_of(plain: Any) -> Any:
    """Return a plain value as programs read it. It shares nothing with the argument."""
    return _decode(encode(plain))


def is_same(one: Any, other: Any) -> bool:
    """Return whether two plain values are the same; either may be `MISSING`. `==` alone would take True for 1."""
    return one is other or (one == other and encode(one) == encode(other))


def _check_size(document: Any, name: str) -> None:
    """Refuse a huge document before it is copied. A small list may contain the same list a million times."""
    try:
        is_too_large = len(encode_within(document, DOCUMENT_BYTES_MAX, _measure_into)) > DOCUMENT_BYTES_MAX
    except TooLargeError:
        is_too_large = True
    except TypeError, ValueError, OverflowError, RecursionError:  # `_plain` meets the same part, and explains it
        return
    if is_too_large:
        raise TooLargeError(
            f"a document has at most {DOCUMENT_BYTES_MAX} bytes, and `{name}` has more; nothing has changed. "
            "Divide it among several keys or records"
        )


def _plain(value: Any, known: Any, depth: int) -> Any:
    kind = type(value)
    if (kind is str and value.isascii()) or (kind is int and INT_MIN <= value <= INT_MAX) or kind is bool:
        return value
    if kind in NAMES or not isinstance(value, (dict, list, tuple)):
        return _stored(freeze, value)
    if kind is dict and depth and _is_exactly(value, known):  # a list and the root find their unchanged parts below
        return known
    if depth == VALUES_DEEP_MAX:
        raise _UnstorableError(ValueError(f"it is nested over {VALUES_DEEP_MAX} deep, or contains itself"))
    if isinstance(value, dict):
        return _plain_dict(value, known if type(known) is dict else {}, depth + 1)
    if kind is not list and kind is not tuple:  # a named tuple
        _stored(refuse_personal, kind)
    return _plain_list([*value], known if type(known) is list else [], depth + 1)


def _plain_dict(value: dict[Any, Any], known: dict[str, Any], depth: int) -> dict[str, Any]:
    entries = _exact_entries(value, known) if known else {}
    for given in filterfalse(entries.copy().__contains__, value):
        key = given if type(given) is str and given.isascii() else _stored(text_key, given)
        try:
            entries[key] = _plain(value[given], known.get(key), depth)
        except _UnstorableError as failure:
            failure.steps.append(key)
            raise
    return dict(sorted(entries.items()))


def _plain_list(value: list[Any], known: list[Any], depth: int) -> list[Any]:
    start = _count_exact(value, known)
    if start == len(value) == len(known):
        return known
    end = _count_exact(value[start:][::-1], known[start:][::-1])
    items = known[:start]
    for index in range(start, len(value) - end):
        try:
            items.append(_plain(value[index], known[index] if index < len(known) else None, depth))
        except _UnstorableError as failure:
            failure.steps.append(index)
            raise
    return items + known[len(known) - end :]


def _exact_entries(value: dict[Any, Any], known: dict[str, Any]) -> dict[str, Any]:
    """Return some known entries that a dict has exactly; usually all such entries."""
    try:
        keys = [*compress(known, map(eq, map(value.get, known, repeat(MISSING)), known.values()))]
    except _NOT_COMPARABLE:
        return {}
    parts = [*map(known.__getitem__, keys)]
    return dict(zip(keys, parts, strict=True)) if _has_same_types([*map(value.get, keys)], parts) else {}


def _count_exact(items: list[Any], known: list[Any]) -> int:
    """Return a number of items at the start of a list that are exactly the known ones; usually the highest."""
    try:
        equal = next(compress(count(), map(ne, items, known)), min(len(items), len(known)))
    except _NOT_COMPARABLE:
        return 0
    return equal if _has_same_types(items[:equal], known[:equal]) else 0


def _is_exactly(value: Any, known: Any) -> bool:
    """Return whether a value equals a plain one, also in all of its types, without a step in Python."""
    try:
        return bool(value == known) and _has_same_types(value, known)
    except _NOT_COMPARABLE:
        return False


def _has_same_types(value: Any, known: Any) -> bool:
    """Do `_is_exactly` for values that are equal."""
    try:
        # `==` and msgspec both take the member of an `IntEnum` for its value. `marshal` refuses all but built-in types.
        marshal.dumps(value, 2)  # later versions also build a table of references
        stored = encode(known)
        return encode(value) == stored or _encode_sorted(value) == stored  # a value that was read is sorted already
    except _NOT_COMPARABLE:
        return False


def _stored(convert: Any, value: Any) -> Any:
    try:
        return convert(value)
    except (TypeError, ValueError) as error:
        raise _UnstorableError(error) from None
