"""`QueuedValues`: a handler may change a value after `rows.write` has queued it, and before it is sent.

Containers are copied. Other objects may count by their identity, and statements by that of their parts, so the caller
must not change these. They are watched, so that a handler that does gets a warning.
"""

import logging
import marshal
from collections import OrderedDict, defaultdict, deque
from contextlib import suppress
from copy import copy
from enum import Enum
from itertools import islice
from types import ModuleType
from typing import Any

from sqlalchemy import BindParameter, ClauseElement, Executable
from sqlalchemy.sql.visitors import iterate

COMMON = frozenset([int, str, float, bool, bytes, type(None)])
"""The usual classes of values, which cannot change."""

WATCHED_PARTS = 256
"""How many items and attributes of one object are watched, the nearest first. It may lead to the whole application."""

_CONSTANT_MODULES = frozenset(["datetime", "decimal", "fractions", "ipaddress", "uuid"])
_WRAPPED = {"psycopg.types.json": "obj", "psycopg2._json": "adapted"}
_UNBOUND = ("_multi_values", "_data", "_params", "update_values_to_set")
"""Where SQLAlchemy keeps values of `values([…])`, `data([…])`, `params(…)` and upserts outside parameters."""

_CHANGED = (
    "a handler changed a value of the class %s after rows.write had queued it, so the later value is stored. Pass a"
    " copy, or call `await rows.flush()` before the change. Then rebuild the view"
)

_logger = logging.getLogger(__name__)


class QueuedValues:
    """The values in the queue of one transaction."""

    def __init__(self) -> None:
        self._watched: list[tuple[object, dict[Any, Any]]] = []
        self._statements: dict[int, Executable] = {}
        self._has_warned = False

    def watched(self, statement: Executable) -> Executable:
        """Watch the values within a statement, and return it."""
        if id(statement) not in self._statements:
            self._statements[id(statement)] = statement
            for part in iterate(statement) if isinstance(statement, ClauseElement) else ():
                if isinstance(part, BindParameter):
                    self._watch_whole(part.value)
                for name in _UNBOUND:
                    if (unbound := getattr(part, "__dict__", {}).get(name)) is not None:
                        self._watch_whole(unbound)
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
        for value, parts in self._watched:
            if not self._has_warned and _has_changed(value, parts):
                self._has_warned = True
                _logger.warning(_CHANGED, type(value).__name__)
        self._watched.clear()
        self._statements.clear()

    def _watch(self, value: object) -> object:
        if _is_constant(value):
            return value
        waiting, seen, room = deque([value]), {id(value)}, WATCHED_PARTS
        while waiting and room > 0:
            if parts := _parts_of(outer := waiting.popleft(), WATCHED_PARTS):
                self._watched.append((outer, parts))
            room -= len(parts)
            inner = {id(part): part for part in parts.values() if id(part) not in seen and not _is_constant(part)}
            seen.update(inner)
            waiting.extend(inner.values())
        return value

    def _watch_whole(self, value: object) -> None:
        """Watch all of the plain containers in a statement. They are sent whole, so that costs little."""
        waiting, seen = [value], set()
        for each in waiting:
            if id(each) in seen:
                continue
            seen.add(id(each))
            if type(each) not in (list, tuple, dict):
                self._watch(each)
            elif whole := _as_bytes(each):
                self._watched.append((each, {marshal: whole}))
            else:
                self._watched.append((each, parts := _parts_of(each, None)))
                waiting += [part for part in parts.values() if type(part) not in COMMON]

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
    kind = type(value)
    return kind in COMMON or kind.__module__ in _CONSTANT_MODULES or issubclass(kind, Enum)


def _as_bytes(value: Any) -> bytes:
    """Return all that is in a value of built-in classes, which is many times faster than a walk; else nothing."""
    try:
        return marshal.dumps(value, 2)  # later versions depend on which parts are shared
    except ValueError:
        return b""


def _parts_of(value: Any, limit: int | None) -> dict[Any, Any]:
    """Return the first items of a container and its length, or the attributes of an object. Code has none."""
    kind = type(value)
    if issubclass(kind, BindParameter):
        return {"value": value.value}
    if issubclass(kind, (type, ModuleType, ClauseElement)):
        return {}
    if issubclass(kind, dict):
        return {**dict(islice(dict.items(value), limit)), len: dict.__len__(value)}
    base: Any = next((each for each in (list, tuple, set, deque) if issubclass(kind, each)), None)
    if base is not None:
        return {**dict(enumerate(islice(base.__iter__(value), limit))), len: base.__len__(value)}
    with suppress(TypeError, ValueError, BufferError):
        return {bytes: memoryview(value).tobytes()}
    try:
        state: Any = object.__getstate__(value)
    except Exception:  # its own `__getattr__` may raise anything
        return {}
    attributes, slots = state if isinstance(state, tuple) else (state, None)
    named = {**(attributes or {}), **(slots or {})}
    return {name: part for name, part in named.items() if not str(name).startswith(("__", "_sa_"))}


def _has_changed(value: object, before: dict[Any, Any]) -> bool:
    """New attributes do not count, because they are usually caches."""
    if marshal in before:
        return bool(_as_bytes(value) != before[marshal])
    now = _parts_of(value, len(before))
    for key, old in before.items():
        new = now.get(key, now)
        if new is not old and not (type(new) is type(old) and _is_constant(old) and repr(new) == repr(old)):
            return True
    return False
