"""`Copy`: tells whether a column would now store something else than it would have stored for an earlier value.

`==` cannot tell: it ignores the order of keys and what a class leaves out, and it finds `True` equal to `1`. So a
pickle of the value shows whether anything within it has changed. Only then is the column's type asked, because the
change may be that of a cache. The type gets copies, since it may use up or change what it gets.
"""

import json
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from dataclasses import fields
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from functools import cached_property
from io import BytesIO
from pathlib import PurePath
from pickle import Pickler, Unpickler
from threading import Lock, RLock
from types import FunctionType, MappingProxyType, ModuleType
from typing import Any
from uuid import UUID
from weakref import ref

from sqlalchemy import JSON, ClauseElement, Dialect, PickleType, TypeDecorator
from sqlalchemy.types import TypeEngine

from calliope.domain.views.batch.values import COMMON

_SCALARS = (str, int, float, bytes, memoryview, date, time, timedelta, Decimal, UUID, Enum)
_CONSTANT = (*_SCALARS, tzinfo, PurePath, ClauseElement)
_CONSTANT_MODULES = ("fractions", "ipaddress", "re")
_SHARED = (type, FunctionType, ModuleType, Enum, tzinfo, ref, type(Lock()), type(RLock()))
"""What a copy shares with its original. Pickle would refuse it, or look for it by its name."""

_BY_IDENTITY: object = object.__eq__
_PROTOCOL = 4  # 5 wraps buffers in a new object each time


def may_change(value: Any) -> bool:
    """Return whether a value has any part that is not known to be constant."""
    if value is None or isinstance(value, _CONSTANT) or type(value).__module__ in _CONSTANT_MODULES:
        return False
    if isinstance(value, tuple | frozenset):
        return any(map(may_change, value))
    is_frozen = getattr(getattr(type(value), "__dataclass_params__", None), "frozen", False)
    return not is_frozen or any(may_change(getattr(value, each.name, None)) for each in fields(value))


class Copy:
    """The value of a column at one moment. Creating it raises whatever pickle raises for the value."""

    def __init__(self, value: object, kind: TypeEngine[Any], dialect: Dialect) -> None:
        self._pickle, self._kind, self._dialect = _Pickle(value), kind, dialect

    def differs_from(self, value: object) -> bool:
        """Return whether the column would store something else for a value. In doubt it would."""
        with suppress(Exception):  # from the code of the value or of the type
            return self._differs_from(value)
        return True

    def _differs_from(self, value: object) -> bool:
        old, new = self._pickle, _Pickle(value)
        old_ids, new_ids = list(map(id, old.individuals)), list(map(id, new.individuals))
        if (old.data, old_ids) == (new.data, new_ids):
            return False
        later, before = iter(new_ids), self._stored(old.load())
        if not all(each in later for each in old_ids) or not _is_same(before, self._stored(new.load())):
            return True
        added = Counter(new_ids) - Counter(old_ids)  # the type may ask whether one of them `is` a certain object
        return bool(added) and not _is_same(before, self._stored(_Pickle(value, added).load()))

    def _stored(self, value: object) -> object:
        kind = self._kind.dialect_impl(self._dialect)
        process, is_pickled = kind.bind_processor(self._dialect), False
        while isinstance(kind, TypeDecorator):
            kind, is_pickled = kind.impl_instance, is_pickled or isinstance(kind, PickleType)
        if is_pickled:
            _CacheDropper(BytesIO()).dump(value)
        value = process(value) if process else value
        is_wrapped = type(value).__module__.startswith("psycopg")
        stored: Any = getattr(value, "obj", value) if is_wrapped else value
        if not isinstance(kind, JSON) or value is None:
            return stored
        text = (getattr(self._dialect, "_json_serializer", None) or json.dumps)(stored) if is_wrapped else stored
        return json.dumps(json.loads(text), sort_keys=True) if kind.__visit_name__ == "JSONB" else text


class _Pickle:
    """All that is within a value.

    Args:
        value: the value.
        uncopied: the ids of further objects that its copies share with it.

    Attributes:
        individuals: the objects in it that equal only themselves, in their order. Copies cannot stand for them.
    """

    def __init__(self, value: object, uncopied: Collection[int] = ()) -> None:
        pickler = _Pickler(file := BytesIO(), uncopied)
        pickler.dump(value)
        self.data, self.individuals, self._shared = file.getvalue(), pickler.individuals, pickler.shared

    def load(self) -> object:
        unpickler = _Unpickler(BytesIO(self.data))
        unpickler.shared = self._shared
        return unpickler.load()


class _Pickler(Pickler):
    def __init__(self, file: BytesIO, uncopied: Collection[int] = ()) -> None:
        super().__init__(file, _PROTOCOL)
        self._uncopied = uncopied
        self.shared: dict[int, object] = {}
        self.individuals: list[object] = []

    def persistent_id(self, part: object) -> int | None:
        if type(part) in COMMON:
            return None
        if isinstance(part, _SHARED) or id(part) in self._uncopied:
            self.shared[id(part)] = part
            return id(part)
        if type(part).__eq__ is _BY_IDENTITY:
            self.individuals.append(part)
        return None

    def reducer_override(self, part: Any) -> Any:
        if isinstance(part, MappingProxyType):
            return MappingProxyType, (dict(part),)
        return (bytes, (part.tobytes(),)) if isinstance(part, memoryview) else NotImplemented


class _CacheDropper(_Pickler):
    """Empties each `cached_property` that would get the same value again. `PickleType` would store it."""

    def reducer_override(self, part: Any) -> Any:
        own = getattr(part, "__dict__", {})
        found = [(name, getattr(type(part), name, None)) for name in own]
        caches = [name for name, it in found if isinstance(it, cached_property) and _is_same(it.func(part), own[name])]
        for name in caches:
            del own[name]
        return super().reducer_override(part)


class _Unpickler(Unpickler):
    shared: dict[int, object]

    def persistent_load(self, key: int) -> object:
        return self.shared[key]


def _is_same(old: object, new: object) -> bool:
    """Compare scalars and their containers. The `==` of other classes is not trusted, so their values differ."""
    if isinstance(old, list | tuple) and isinstance(new, list | tuple):
        return len(old) == len(new) and all(map(_is_same, old, new))
    if isinstance(old, dict) and isinstance(new, dict):
        return old.keys() == new.keys() and all(_is_same(each, new[key]) for key, each in old.items())
    if isinstance(old, datetime) and isinstance(new, datetime) and old.tzinfo and new.tzinfo:
        return old.astimezone(UTC) == new.astimezone(UTC)  # within one zone, `==` ignores that clocks go back
    if isinstance(old, time) and isinstance(new, time):
        return old.isoformat() == new.isoformat()
    return (old is None or isinstance(old, _SCALARS)) and old == new
