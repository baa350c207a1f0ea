"""`HeldValues`: notices a plain dict or list that an `edit` block has changed in place, which no document notices.

Such a change is refused, and not written through: a `sort()` for the block's own use would be stored too.
"""

import math
from collections.abc import Hashable
from contextlib import suppress
from typing import Any, NamedTuple

from calliope.web.documents.errors import DocumentError

_NAN = sentinel("_NAN")
_SINGLE = frozenset({str, int, float, bool, type(None)})


class Held(NamedTuple):
    """A dict or list that a block has read or assigned.

    Attributes:
        parent: the map, the array, or the attributes of an element.
        key: its key or index there, at that time.
        value: the object that the block has.
        then: its content at that time.
    """

    parent: Any
    key: Any
    value: Any
    then: Any


class HeldValues:
    """The dicts and lists of one block.

    Attributes:
        just_read: the last one that the block has read, unless the document has changed since.
    """

    def __init__(self) -> None:
        self.just_read: Held | None = None
        self._held: dict[int, Held] = {}  # by identity, so that assigning a value again replaces its entry
        self._removed: list[Any] = []
        self._has_items = False  # of arrays; otherwise removals do not matter

    def add_read(self, parent: Any, key: Any, value: Any, equal: Any) -> None:
        """Remember a value that the block gets, with an equal one that it does not get."""
        self._held[id(value)] = self.just_read = Held(parent, key, value, equal)
        self._has_items |= type(key) is int

    def add_assigned(self, parent: Any, key: Any, value: Any) -> None:
        """Remember a value that the block has assigned."""
        self._held[id(value)] = Held(parent, key, value, _copy_of(value))
        self._has_items |= type(key) is int

    def before_removal(self, array: Any, key: Any) -> None:
        """Note what the block removes from an array. An equal item that stays is only its twin."""
        if (read := self.just_read) is not None and read.parent is array and read.key == key:
            self._removed.append(read.then)  # saves a read for each replaced row
        elif self._has_items:
            with suppress(IndexError):  # the removal raises its own error
                self._removed += array[key] if isinstance(key, slice) else [array[key]]

    def first_lost(self) -> Held | None:
        """Return a value that has changed, while the document still has its earlier content."""
        changed = [each for each in self._held.values() if each.value != each.then]
        removed = {*map(_content, self._removed)} if changed else set()
        for held in changed:
            then = _content(held.then)
            is_twin = isinstance(held.key, int) and then in removed
            if then != _content(held.value) and not is_twin and then in map(_content, _now_at(held)):
                return held
        return None


def _copy_of(value: Any) -> Any:
    """Return a value with dicts and lists of its own."""
    if isinstance(value, dict):
        return {key: each if type(each) in _SINGLE else _copy_of(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [each if type(each) in _SINGLE else _copy_of(each) for each in value]
    return value


def _now_at(held: Held) -> list[Any]:
    """Return what the document has in the place of a value. The items of an array can have shifted."""
    try:
        return [*held.parent] if isinstance(held.key, int) else [held.parent.get(held.key)]
    except DocumentError:  # the block has removed the parent
        return []


def _content(value: Any) -> Hashable:
    """Return a form that is equal for values which a document stores alike, also if they hold NaN."""
    if isinstance(value, dict):
        return frozendict({key: _content(each) for key, each in value.items()})
    if isinstance(value, list | tuple):
        return tuple(map(_content, value))
    if isinstance(value, bytes | bytearray):
        return bytes(value)
    if isinstance(value, float) and math.isnan(value):
        return _NAN
    return value if isinstance(value, str | int | float | None) else id(value)
