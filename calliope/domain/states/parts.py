"""Looks at the objects in a state: which they are, whether they have changed, and whether anything else holds them.

The objects of one class are handled together, with `map`: a loop over single objects takes several times as long.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Container, Iterable
from itertools import chain, compress, repeat
from math import inf
from operator import is_, is_not, ne
from sys import getrefcount
from types import BuiltinMethodType, MappingProxyType, MethodType
from typing import Any
from weakref import getweakrefcount

from calliope.domain.states.constants import defaults_of, is_data
from calliope.domain.states.hidden import WRAPPERS, is_array, wrapped_by
from calliope.domain.unshared import (
    COLLECTIONS,
    SCALARS,
    attributes_of,
    cached_names_of,
    for_each_class,
    is_constant,
    is_frozen_class,
    is_mutable,
    layout_of,
    members_of,
)

Parts = dict[int, Any]
"""Objects by their ids."""

OBJECT_COST = 10
"""Entering an object takes about as long as comparing so many values."""

FIELDS_MAX = 32
"""An object with more members is searched as a collection. This affects only the speed."""

_flat = chain.from_iterable
_vars: Callable[[Any], dict[str, Any]] = vars


def size_of(part: Any) -> int:
    """Return the cost of looking at an object and its elements, as a number of values."""
    return OBJECT_COST + (len(part) if issubclass(type(part), COLLECTIONS) else 0)


def parts_of(values: Iterable[Any], skipped: Container[int] = (), size_max: float = inf) -> Parts | None:
    """Return values and the objects in them, also their mutable class attributes; None if they are too large."""
    level, parts = list(values), Parts()
    while level:
        new = {k: v for v in level if type(v) not in SCALARS and (k := id(v)) not in parts and k not in skipped}
        level = []
        for value_class, group in _by_class(new.values()).items():
            if is_constant(group[0]):
                if value_class in WRAPPERS:
                    parts.update({id(each): each for each in group if wrapped_by(each)})
                continue
            size_max -= OBJECT_COST * len(group) + (sum(map(len, group)) if issubclass(value_class, COLLECTIONS) else 0)
            if size_max < 0:
                return None
            parts.update(zip(map(id, group), group, strict=True))
            level += _members_of_all(group)
            if (defaults := defaults_of(value_class)) is not None:
                level += [getattr(part, name, None) for part in group for name in defaults.names]
    return parts


def _by_class(values: Iterable[Any]) -> dict[type, list[Any]]:
    groups: dict[type, list[Any]] = defaultdict(list)
    for value in values:
        groups[type(value)].append(value)
    return groups


def _members_of_all(group: list[Any]) -> Iterable[Any]:
    """Return the members of some objects of one class."""
    if _has_only_a_dict(type(group[0])):
        return _flat(map(dict.values, map(_vars, group)))
    if type(group[0]) is MappingProxyType:
        return _flat([wrapped_by(view) or members_of(view) for view in group])
    return _flat(map(members_of, group))


@for_each_class
def _has_only_a_dict(value_class: type) -> bool:
    return layout_of(value_class) == ((), True) and not issubclass(value_class, COLLECTIONS)


def public_parts_of(state: Any) -> Parts:
    """Return the parts of a state that are surely no cache or service: elements, and data in public attributes."""
    waiting, parts = [state], Parts()
    for part in waiting:
        if not is_constant(part) and id(part) not in parts:
            parts[id(part)] = part
            waiting += _elements_of(part)
            waiting += [each for name, each in attributes_of(part).items() if name[:1] != "_" and is_data(each)]
    return parts


def new_frozen_parts(state: Any, earlier: Any) -> list[Any] | None:
    """Return the objects that a state may not have from an earlier, frozen state; None if one of them is mutable."""
    waiting, known, parts = [(state, earlier)], {id(earlier)}, []
    for new, old in waiting:
        if type(new) in SCALARS or id(new) in known:
            continue
        if type(new) in WRAPPERS and wrapped_by(new):
            return None
        if is_constant(new):
            continue
        if not _is_frozen_with_its_class(type(new)):
            return None
        parts.append(new)
        if SCALARS.issuperset(map(type, members := members_of(new))):
            known.add(id(new))
            continue
        before = members_of(old) if type(old) is type(new) else ()
        counterparts = chain(before, repeat(None))
        if len(members) <= FIELDS_MAX:
            known.update(map(id, before))
            if id(new) not in known:  # it may be the rest of a linked list
                waiting += zip(members, counterparts, strict=False)
        else:
            others = list(compress(members, map(is_not, members, counterparts)))
            if len(others) > FIELDS_MAX + len(before) // FIELDS_MAX:  # they may only have moved
                known.update(map(id, before))
            waiting += [(each, None) for each in others if id(each) not in known]
        known.add(id(new))
    return parts


@for_each_class
def _is_frozen_with_its_class(value_class: type) -> bool:
    defaults = defaults_of(value_class)
    return is_frozen_class(value_class) and (defaults is None or not defaults.names)


def held_elsewhere(parts: Parts, keys: Collection[int], holders: Iterable[Any]) -> list[Any]:
    """Return the parts with some keys that have more references than the parts and further holders explain.

    The garbage collector finds its roots in the same way. The caller must hold these parts only through `parts`.
    """
    members = _flat(map(_members_of_all, _by_class(chain(parts.values(), holders)).values()))
    explained = Counter(filter(keys.__contains__, map(id, members)))
    del members  # it may still hold parts
    explained.update([id(part.__self__) for part in parts.values() if type(part) in (MethodType, BuiltinMethodType)])
    probe = {0: object()}
    own = getrefcount(probe[0])  # depends on the version of Python
    return [parts[key] for key in keys if getrefcount(parts[key]) - own > explained[key] or getweakrefcount(parts[key])]


class Imprint:
    """The members that some objects of one class have now."""

    __slots__ = ("_attributes", "_bytes", "_elements", "_group")

    def __init__(self, group: list[Any]) -> None:
        value_class = type(group[0])
        self._group = group
        attributes = map(dict.copy, map(_vars, group)) if _has_only_a_dict(value_class) else map(attributes_of, group)
        self._attributes: list[dict[str, Any]] = list(attributes)
        self._elements = list(map(_elements_of, group)) if issubclass(value_class, COLLECTIONS) else []
        self._bytes = list(map(_bytes_of, group)) if is_array(value_class) else []

    def changed(self, *, surely: bool = False) -> list[Any]:
        """Return the objects that have other members. The first value of a cached property does not count.

        Args:
            surely: nor does anything else that reading may change: private attributes, and new keys of a defaultdict.
        """
        now, group = Imprint(self._group), self._group
        changed = list(compress(group, map(ne, self._bytes, now._bytes)))
        for value, old, new in zip(group, self._elements, now._elements, strict=False):
            if not are_same(old, new[: len(old)] if surely and isinstance(value, defaultdict) else new):
                changed.append(value)
        if not are_same([*_flat(map(dict.values, self._attributes))], [*_flat(map(dict.values, now._attributes))]):
            for value, before, after in zip(group, self._attributes, now._attributes, strict=True):
                if any(not (surely and name.startswith("_")) for name in changed_names(type(value), before, after)):
                    changed.append(value)
        return changed

    def newly_caching(self) -> list[Any]:
        """Return the objects with a new cached value that may be wrong, because it or the object can change."""
        if not (names := cached_names_of(type(self._group[0]))):
            return []
        pairs = zip(self._group, self._attributes, strict=True)
        return [each for each, before in pairs if names & (attributes_of(each).keys() - before) and is_mutable(each)]


def imprints_of(parts: Parts, *, with_frozen: bool = False) -> list[Imprint]:
    """Return the imprints of the parts that can change. `object.__setattr__` can change even the frozen ones."""
    groups = _by_class(parts.values())
    return [Imprint(groups[each]) for each in groups if not is_frozen_class(each) or (with_frozen and is_record(each))]


@for_each_class
def is_record(value_class: type) -> bool:
    """Return whether a class is frozen, and keeps its members as attributes."""
    return is_frozen_class(value_class) and not issubclass(value_class, COLLECTIONS)


def changed_names(value_class: type, before: dict[str, Any], after: dict[str, Any]) -> list[str]:
    """Return the names of the attributes that differ, except a cached hash and the first value of a cached property."""
    names = list(after.keys() - before.keys() - cached_names_of(value_class))
    names += [name for name, member in before.items() if name not in after or after[name] is not member]
    return [name for name in names if not _is_cached_hash(str(name), after.get(name))]


def _is_cached_hash(name: str, value: Any) -> bool:
    """Go by the name, as attrs, msgspec and frozendict choose it: `hash` would run code of the program."""
    return name.startswith("_") and name.rstrip("_").endswith("hash") and issubclass(type(value), int)


def are_same(first: Collection[Any], second: Collection[Any]) -> bool:
    """Return whether two collections have the very same objects, in the same order."""
    return len(first) == len(second) and (not first or all(map(is_, first, second)))


def _elements_of(value: Any) -> list[Any]:
    if not issubclass(type(value), COLLECTIONS):
        return []
    return list(_flat(value.items()) if isinstance(value, dict) else value)


def _bytes_of(value: Any) -> bytes:
    return bytes(value if isinstance(value, bytearray) else value.tobytes())
