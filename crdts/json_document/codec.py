"""The operations and the state of a `Json` as plain values.

    "set"     (timestamp, changes, actions of the `ORMap` of texts)
    "clear"   as for an `ORMap`
    "tidy"    as for the `ORMap` of texts; cells leave no tombstones
    state     (((dot, timestamp, changes), …), state of the `ORMap` of texts)

A change is (shared, rest, content), or (shared, rest) to drop a cell. Its path is the first `shared` characters of the
path before it, and then `rest`. The state has the writes that are left of each operation, sorted by dot and timestamp,
and then by path.
"""
# ruff: noqa: SLF001 - this package is a part of the types

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from crdts.causality.packed_dots import Decoder, Encoder
from crdts.causality.wire import VALUES_DEEP_MAX, expect
from crdts.elements import check_value
from crdts.json_document.atomic import check_atomic, is_atomic
from crdts.json_document.cells import MISSING, POSITION, ROOT, Changes, parent_of
from crdts.maps.lww_map import KeyedValues
from crdts.maps.or_map import ORMap
from crdts.registers import Timestamp, check_timestamp
from crdts.tree.positions import check_position

_SHARED_CHARACTERS = 255
"""A path shares no more with the one before, so that a small operation cannot stand for a huge one."""

_STEP = r"/(?:#[\w-]++|(?:[^/#~]++|~[012])*+)"
_PATH = re.compile(rf"{re.escape(ROOT)}(?:{_STEP}){{0,{VALUES_DEEP_MAX}}}(?:{POSITION})?", re.ASCII)


def packed(changes: Changes) -> tuple[tuple[Any, ...], ...]:
    """Return changes in their stored form."""
    stored, last = list[tuple[Any, ...]](), ""
    for path in sorted(changes):
        common = parent_of(path)
        while not last.startswith(common):
            common = parent_of(common)
        shared, content, last = min(len(common), _SHARED_CHARACTERS), changes[path], path
        stored.append((shared, path[shared:]) if content is MISSING else (shared, path[shared:], content))
    return tuple(stored)


def unpacked(stored: Any) -> Iterator[tuple[str, Any]]:
    """Yield the paths of stored changes, each with its content or `MISSING`."""
    path = ""
    for change in stored:
        path = path[: change[0]] + change[1]
        yield path, change[2] if len(change) == 3 else MISSING


def is_path(path: Any) -> bool:
    """Return whether a value can be the path of a cell."""
    return type(path) is str and _PATH.fullmatch(path) is not None


def check_set(argument: Any) -> None:
    """Reject a decoded value that is not the argument of "set"."""
    expect(type(argument) is tuple and len(argument) == 3, "a timestamp, changes of cells and changes of texts")
    timestamp, changes, on_texts = argument
    check_timestamp(timestamp)
    _checked(changes)
    expect(type(on_texts) is tuple, "changes of texts")
    for each in on_texts:
        expect(type(each) is tuple and len(each) == 2 and each[0] in ("update", "remove", "delete"), "a text's change")
        action, nested = each
        if action == "update":
            expect(type(nested) is tuple and len(nested) == 3 and nested[1] == "Text", "the update of a Text")
        expect(type(nested[0] if action == "update" else nested) is str, "the name of a text")
        ORMap._check(action, nested)


def dump_document(cells: KeyedValues, texts: ORMap[str], encoder: Encoder) -> tuple[Any, Any]:
    """Return the state as plain values."""
    groups = defaultdict[tuple[int, Timestamp], Changes](dict)
    for path, held in cells.held.items():
        for dot, (timestamp, content) in [held] if isinstance(held, tuple) else held.values.items():
            groups[dot, timestamp][path] = content
    stored = [(encoder.dots(dot), timestamp, packed(changes)) for (dot, timestamp), changes in groups.items()]
    return tuple(sorted(stored, key=lambda group: group[:2])), texts._dump(encoder)


def load_document(plain: Any, cells: KeyedValues, texts: ORMap[str], decoder: Decoder) -> None:
    """Load what `dump_document` returned into empty stores, and check it."""
    expect(type(plain) is tuple and len(plain) == 2, "cells and texts")
    groups, plain_texts = plain
    expect(type(groups) is tuple and type(plain_texts) is dict, "cells and texts")
    for group in groups:
        expect(type(group) is tuple and len(group) == 3, "a dot, a timestamp and cells")
        dot, timestamp = decoder.dot(group[0]), group[1]
        check_timestamp(timestamp)
        for path, content in _checked(group[2]):
            expect(content is not MISSING, "a cell with a content")
            cells.put(path, dot, (timestamp, content), _never)
    for name, types in plain_texts.items():
        expect(type(name) is str and type(types) is dict and types.keys() == {"Text"}, "a name with a Text")
    texts._load(plain_texts, decoder)


def _never(_dot: int) -> bool:
    return False


def _checked(stored: Any) -> list[tuple[str, Any]]:
    """Check stored changes, and return them unpacked."""
    expect(type(stored) is tuple, "changes of cells")
    for change in stored:
        is_change = type(change) is tuple and len(change) in (2, 3) and type(change[0]) is int
        expect(is_change and 0 <= change[0] <= _SHARED_CHARACTERS and type(change[1]) is str, "the change of a cell")
    changes = list(unpacked(stored))
    for path, content in changes:
        expect(is_path(path), "the path of a cell")
        if content is not MISSING:
            _check_content(path, content)
    return changes


def _check_content(path: str, content: Any) -> None:
    if path.endswith(POSITION):
        check_position(content)
    elif type(content) is dict:
        expect(not content, "a dict whose entries have cells of their own")
    elif type(content) is not tuple:
        check_value(content)
    elif is_atomic(content):
        check_atomic(content)
    else:
        is_text = len(content) == 1 and type(content[0]) is str
        expect(not content or is_text, "a list, the name of a text, or an atomic value")
