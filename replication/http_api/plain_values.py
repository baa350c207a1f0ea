"""Values as JSON and back, without loss of type.

JSON has text, numbers, lists, and objects with text keys. Every other value is an object with one field:

    bytes                            {"base64": "AAEC"}
    infinity, NaN                    {"float": "inf"}, {"float": "-inf"}, {"float": "nan"}
    a date and time                  {"time": "2026-05-01T12:00:00+00:00"}
    any other value of a CRDT        {"typed_value": ["date", "2026-05-01"]}; `crdts.elements.typed` lists the names
    a map with keys other than text, or one that looks like one of these objects
                                     {"entries": [[key, value], …]}

A set becomes a list in an order that is the same on all replicas, and a tuple becomes a list.
"""

import base64
import binascii
from collections.abc import Callable, Mapping
from datetime import datetime
from math import isfinite
from types import MappingProxyType
from typing import Any

from crdts import EncodedValue
from crdts.elements import freeze, in_order
from crdts.elements.forms import from_parts
from crdts.elements.typed import opened

DEEP_MAX = 64
"""How deeply values can be nested."""

FLOATS = ("inf", "-inf", "nan")

_UNCHANGED = frozenset({str, int, bool, type(None)})
_ONLY_TEXT = frozenset({str})


def as_json(value: Any) -> Any:
    """Return a value as data that JSON can represent."""
    if type(value) in _UNCHANGED:
        return value
    if type(value) in (dict, MappingProxyType):
        return _map_as_json(value) if value else {}
    if isinstance(value, float) and not isfinite(value):
        return {"float": str(value)}
    if isinstance(value, (str, int, float)):
        return value
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"base64": base64.b64encode(value).decode()}
    if isinstance(value, datetime):
        return {"time": value.isoformat()}
    if isinstance(value, Mapping):
        return _map_as_json(value)
    if isinstance(value, (frozenset, set)):
        return [as_json(item) for item in in_order(sorted(value, key=_type_name))]
    if isinstance(value, (list, tuple)):
        return [as_json(item) for item in value]
    return _typed_as_json(value)


def _type_name(value: Any) -> str:
    """Return what orders a date and its text, which `in_order` takes for equal."""
    return type(value).__name__


def _typed_as_json(value: Any) -> Any:
    try:
        stored: EncodedValue = freeze(value)
        return {"typed_value": as_json(opened(stored))}
    except TypeError, ValueError, RecursionError:  # it is not a value of a CRDT, or its bytes are forged
        return {"unreadable": type(value).__name__}


def _map_as_json(value: Mapping[Any, Any]) -> Any:
    if _ONLY_TEXT.issuperset(map(type, value)) and not _looks_marked(value):
        return {key: item if type(item) in _UNCHANGED else as_json(item) for key, item in value.items()}
    return {"entries": [[as_json(key), as_json(item)] for key, item in value.items()]}


def from_json(value: Any, sequence: Callable[[list[Any]], Any] = list, depth: int = 0) -> Any:
    """Return the value that decoded JSON represents.

    Args:
        value: decoded JSON.
        sequence: makes the value of a list: a list, or a tuple, which can be an element of a set.
        depth: in how many other values this one is nested.

    Raises:
        ValueError: a field such as "base64" has an invalid value, or the value is nested too deeply.
    """
    if depth > DEEP_MAX:
        raise ValueError(f"a value can be nested at most {DEEP_MAX} levels deep")
    if isinstance(value, list):
        return sequence([from_json(item, sequence, depth + 1) for item in value])
    if not isinstance(value, dict):
        return value
    if _looks_marked(value):
        [(mark, content)] = value.items()
        if mark == "entries":
            return _map_from_json(content, sequence, depth)
        return _typed_from_json(content, depth) if mark == "typed_value" else _MARKS[mark](content)
    return {key: from_json(item, sequence, depth + 1) for key, item in value.items()}


def _map_from_json(content: Any, sequence: Callable[[list[Any]], Any], depth: int) -> dict[Any, Any]:
    if not (isinstance(content, list) and all(isinstance(entry, list) and len(entry) == 2 for entry in content)):
        raise ValueError(f'"entries" must be a list of [key, value], not {content!r:.100}')
    try:
        return {from_json(key, tuple, depth + 1): from_json(item, sequence, depth + 1) for key, item in content}
    except TypeError:
        raise ValueError(f'"entries" must have keys that are hashable, not {content!r:.100}') from None


def _typed_from_json(content: Any, depth: int) -> Any:
    if not (isinstance(content, list) and len(content) == 2 and isinstance(content[0], str)):
        raise ValueError(f'"typed_value" must be [the name of a type, its content], not {content!r:.100}')
    inner = from_json(content[1], tuple, depth + 1)
    try:
        return from_parts(content[0], inner)
    except (TypeError, ValueError) as error:
        raise ValueError(f'"typed_value" is not valid: {error}') from None


def _bytes_from(content: Any) -> bytes:
    try:
        return base64.b64decode(content, validate=True)
    except TypeError, ValueError, binascii.Error:
        raise ValueError(f'"base64" must be text in base64, not {content!r:.100}') from None


def _float_from(content: Any) -> float:
    if content not in FLOATS:
        raise ValueError(f'"float" must be one of {", ".join(FLOATS)}, not {content!r:.100}')
    return float(content)


def _time_from(content: Any) -> datetime:
    try:
        return datetime.fromisoformat(content)
    except TypeError, ValueError:
        raise ValueError(f'"time" must be a date and time in ISO 8601, not {content!r:.100}') from None


_MARKS: dict[str, Callable[[Any], Any]] = {"base64": _bytes_from, "float": _float_from, "time": _time_from}


def _looks_marked(value: Mapping[Any, Any]) -> bool:
    return len(value) == 1 and next(iter(value)) in (*_MARKS, "entries", "typed_value")
