"""`QueuedValues`: a handler may change a value after `rows.write` has queued it, and before it is sent.

Containers are copied. Other objects may count by their identity, and statements by that of their parts, so these are
only watched.
"""

import logging
from collections import OrderedDict, defaultdict, deque
from contextlib import suppress
from copy import copy
from types import ModuleType
from typing import Any

from sqlalchemy import BindParameter, ClauseElement, Executable
from sqlalchemy.sql.visitors import iterate

COMMON = frozenset([int, str, float, bool, bytes, type(None)])
"""The usual classes of values, which cannot change."""

WATCHED_DEPTH = 3
"""Through how many objects the watch follows attributes. An object may lead to the whole application."""

_WRAPPED = {"psycopg.types.json": "obj", "psycopg2._json": "adapted"}
_UNBOUND = ("_multi_values", "_data", "update_values_to_set")
"""Where SQLAlchemy keeps values of `values([…])`, `data([…])` and upserts until it compiles the statement."""

_CHANGED = (
    "a handler changed a value of the class %s after rows.write had queued it, so the later value is stored. Pass a"
    " copy, or call `await rows.flush()` before the change. Then rebuild the view"
)

_logger = logging.getLogger(__name__)


class QueuedValues:
    """The values in the queue of one transaction."""

    def __init__(self) -> None:
        self._watched: list[tuple[object, object]] = []
        self._statements: dict[int, Executable] = {}
        self._has_warned = False

    def watched(self, statement: Executable) -> Executable:
        """Watch the values within a statement, and return it."""
        if id(statement) not in self._statements:
            self._statements[id(statement)] = statement
            for part in iterate(statement) if isinstance(statement, ClauseElement) else ():
                if isinstance(part, BindParameter):
                    self._watch(part.value)
                for name in _UNBOUND:
                    self._watch(getattr(part, "__dict__", {}).get(name))
        return statement

    def copied(self, value: Any) -> Any:
        """Return a value that later changes of its containers do not reach. Watch the other objects in it."""
        kind = type(value)
        if kind in COMMON:
            return value
        if kind in (list, tuple):
            return kind(map(self.copied, value))
        if kind is dict:
            return {key: self.copied(item) for key, item in value.items()}
        if isinstance(value, dict | list):
            return self._copied_subclass(value)
        for each in kind.__mro__:
            if each.__name__ in ("Json", "Jsonb") and (name := _WRAPPED.get(each.__module__)):
                setattr(value := copy(value), name, self.copied(getattr(value, name)))
                return value
        return self._watch(copy(value) if kind in (set, bytearray, deque) else value)

    def check(self) -> None:
        """Log once if a watched value has changed, and forget them all. Call this before the queue is sent."""
        for value, state in self._watched:
            if not self._has_warned and _state(value, set()) != state:
                self._has_warned = True
                _logger.warning(_CHANGED, type(value).__name__)
        self._watched.clear()
        self._statements.clear()

    def _watch(self, value: object) -> object:
        if not _is_constant(value):
            self._watched.append((value, _state(value, set())))
        return value

    def _copied_subclass(self, value: Any) -> Any:
        """Copy without any method of the subclass: it may have its own constructor, refuse changes, or hide items."""
        kind = type(value)
        base: Any = next(each for each in (OrderedDict, defaultdict, dict, list) if issubclass(kind, each))
        if any(vars(each).get("__slots__") for each in kind.__mro__):
            return self._watch(value)
        try:
            copied = base.__new__(kind)
        except TypeError:  # a class of an extension module
            return self._watch(value)
        if base is list:
            list.extend(copied, map(self.copied, list.copy(value)))
        for key, item in () if base is list else base.items(value):
            base.__setitem__(copied, key, self.copied(item))
        if kind.__dictoffset__:
            vars(copied).update(vars(value))
        return copied


def _is_constant(value: object) -> bool:
    """Return whether an object is code, or promises by its hash that it does not change."""
    if type(value) in COMMON or isinstance(value, (type, ModuleType, ClauseElement)):
        return True
    try:
        hash(value)  # a frozen dataclass with a list has none
    except (TypeError, ValueError):
        return False
    return type(value).__hash__ not in (object.__hash__, tuple.__hash__)


def _state(value: Any, outer: set[int], depth: int = WATCHED_DEPTH) -> object:
    """Return something that compares equal for as long as a value stays the same. `outer` has its containers."""
    if type(value) in COMMON:
        return [value]  # a list takes NaN for itself
    if id(value) in outer or _is_constant(value):
        return id(value), value
    base: Any = next((each for each in (dict, list, tuple, set, deque) if issubclass(type(value), each)), None)
    if base is not None:
        parts, inner = [*base.__iter__(value), *(dict.values(value) if base is dict else ())], outer | {id(value)}
        return [_state(part, inner, depth) for part in parts]
    with suppress(TypeError, ValueError, BufferError):
        return memoryview(value).tobytes()
    return _state(object.__getstate__(value), outer | {id(value)}, depth - 1) if depth else (id(value), value)
