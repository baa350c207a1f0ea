"""Finds functions that return a new value in place of changing their argument, such as `lambda n: n.value + 1`.

An update ignores the result of its function, and correct functions return whatever their last call returned. So a
result counts as a mistake only if the function changed nothing, and the result could be the CRDT's value but is neither
that value nor a part of it. An empty result may come from `amount and counter.increment(amount)`, so it only warns.

After a change, a union is still a mistake. Any other result that could be the value, but is not, causes a warning.
Its content cannot show that it is a report: a filter can return exactly the earlier value, or what was written or
removed. Only its origin can, so operations and the objects that the CRDT has returned cause no warning.
"""
# ruff: noqa: SLF001 - this module is a part of the types

import warnings
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from numbers import Number
from operator import is_
from typing import Any, TypeVar

from crdts.causality.operation import Operation
from crdts.crdt_type import CrdtType
from crdts.elements.copies import note_items, parts_of, same, taken_from, unwatched
from crdts.elements.equal import has_hash
from crdts.shortening import shortened

T = TypeVar("T")

_CALLS = {
    "Set": "add, update or remove",
    "LWWMap": "assign, update or remove",
    "ORMap": "update or remove",
    "Counter": "increment",
    "Register": "assign",
    "Flag": "enable or disable",
    "Text": "insert or delete",
    "RGA": "append, insert or delete",
    "ORList": "append, update or delete",
}
_MAY_MEAN_NOTHING = (int, float, str, list, set, dict)  # no frozenset: that is what `cart - {"milk"}` returns


def harmless(owner: Any, result: T) -> T:
    """Note that a method's result is no new value, although it may look like one; return it."""
    return _noted(owner, result, is_new=False)


def derived(owner: Any, result: T) -> T:
    """Note that a method's result is a new value that the CRDT does not have; return it."""
    return _noted(owner, result, is_new=True)


def check_result(value: Any, result: Any, changes: int) -> None:
    """Check the result of a function that was to change a CRDT. Warn if a correct function can have this result too.

    `changes` is the number of changes that the function has made.

    Raises:
        TypeError: The result is a new value for the CRDT.
    """
    if result is None or type(result) is Operation or result is value:
        return
    if type(result) is list and result and type(result[0]) is Operation:  # the usual results end here, which is fast
        return
    noted = value._clock.table.result
    is_new = noted[1] if noted is not None and noted[0] is result else None
    if is_new is False:
        return
    is_mistake: bool | None
    if changes and not is_new:
        is_mistake = None if not _is_report(value, result, changes) and _is_other_value(value, result) else False
    elif isinstance(result, CrdtType) and result.type_name == value.type_name:
        is_mistake = result.value != value.value
    else:
        is_mistake = isinstance(result, Iterator) or _is_mistake(value, result)
        if is_mistake is False and type(result) is tuple and _has_content(result) and _is_other_value(value, result):
            is_mistake = False if _is_report(value, result, changes) else None
    if is_mistake is False:
        return
    call = next((calls for ending, calls in _CALLS.items() if value.type_name.endswith(ending)), "its methods")
    message = (
        f"the function given to update returned {shortened(result, 100)}, but a result is never stored. To change "
        f"the {value.type_name}, call {call} on the function's argument. If it is only a report, return None"
    )
    if is_mistake and not (type(result) in _MAY_MEAN_NOTHING and not result):
        raise TypeError(message)
    warnings.warn(message, RuntimeWarning, stacklevel=1)


def _noted(owner: Any, result: T, *, is_new: bool) -> T:
    table = owner._clock.table
    if table.copies is not None:
        table.result = (result, is_new)
    return result


def _is_report(value: Any, result: Any, changes: int) -> bool:
    """Return whether a result comes from the CRDT's methods, as in `v.pop()` or `[v.add(each) for each in new]`."""
    taken = taken_from(value)[-changes:] if changes else []
    if any(result is item for item in taken):
        return True
    if _was_read(value, result):  # after a clear, it may be the part that was to stay
        return not (changes and isinstance(value, Collection) and len(value) == 0)
    if not isinstance(result, (list, tuple, dict, set)) or not result:
        return False
    if any(type(part) is Operation for part in parts_of(result)):
        return True
    items = [item for item in (result.values() if isinstance(result, dict) else result) if item is not None]
    if isinstance(result, set):
        return set(map(id, items)) == set(map(id, taken))
    if not items:  # the results of calls, unless a dictionary has None as its values
        return not isinstance(result, dict) and len(result) <= changes
    return len(items) == len(taken) and all(map(is_, items, taken))


def _is_other_value(value: Any, result: Any) -> bool:
    """Return whether a result could be the value of a CRDT, but is not."""
    if isinstance(result, Iterator):
        return True
    with unwatched(value):
        if isinstance(result, CrdtType) and result.type_name == value.type_name:
            result = result.value
        if isinstance(value, Mapping):
            return isinstance(result, Mapping) and not same(dict(result), value.value)  # type: ignore[attr-defined]
        if not isinstance(value, (AbstractSet, Sequence)):
            return not same(result, value.value) and _is_other_scalar(value, result) is not False
        if not isinstance(result, Collection) or isinstance(result, (str, bytes, Mapping)):
            return False
        now = list(value)
    if isinstance(result, tuple) and now and not set(map(type, result)) <= set(map(type, now)):  # several results
        return _has_more(result, value)
    if isinstance(value, AbstractSet):
        return not (all(map(has_hash, result)) and set(result) == set(now))
    return not same(list(result), now)


def _is_mistake(value: Any, result: Any) -> bool | None:
    """Return whether a result is a new value for a CRDT; None if that cannot be told."""
    if isinstance(value, (AbstractSet, Sequence)) and isinstance(result, tuple):  # often the results of several calls
        is_mapped = len(result) == len(value) and len(set(map(type, result))) == 1 and _has_content(result)
        return None if is_mapped and not _has_all(result, value) else bool(value) and _has_more(result, value)
    if isinstance(value, AbstractSet):
        if isinstance(result, list):
            return _has_content(result) and not (len(result) == len(value) and _has_all(result, value))
        return isinstance(result, AbstractSet) and frozenset(value) != result
    if isinstance(value, Mapping):
        if not isinstance(result, Mapping):
            return None if _is_other_field(value, result) else False
        return not _was_read(value, result) and dict(result) != value.value  # type: ignore[attr-defined]
    if isinstance(value, Sequence):
        if isinstance(result, AbstractSet):
            return None
        if not isinstance(result, list) or _was_read(value, result) or same(result, list(value)):
            return False
        return (_has_content(result) or _has_more(result, value)) if any(result) else None
    return _is_other_scalar(value, result)


def _is_other_field(value: Any, result: Any) -> bool:
    """Return whether a result could be a new value for a key of a map, such as `order["tags"] + ["new"]`."""
    if type(result) is bool:
        return False
    with unwatched(value):
        fields = list(value.value.values())
    if type(result) not in map(type, fields) or not result or any(same(result, part) for part in parts_of(fields)):
        return False
    # A list can also have the results of several calls, such as of `setdefault`.
    return type(result) is not list or (_has_content(result) and not all(item in fields for item in result))


def _has_content(result: Sequence[Any]) -> bool:
    """Return whether a list has more than `[each in items or items.append(each) for each in new]` can have."""
    return any(item and item is not True for item in result)


def _has_all(result: Iterable[Any], value: Any) -> bool:
    """Return whether a result has all elements of a set, or begins with all items of a list."""
    if isinstance(value, AbstractSet):
        return value <= {item for item in result if has_hash(item)}
    return same(list(result)[: len(value)], list(value))


def _has_more(result: Any, value: Any) -> bool:
    return len(result) > len(value) and _has_all(result, value)


def _is_other_scalar(value: Any, result: Any) -> bool | None:
    now, is_register = value.value, value.type_name.endswith("Register")
    readable = [*parts_of(now), getattr(value, "timestamp", None), getattr(value, "writes", None)]
    if value.type_name == "BoundedCounter":
        readable.append(value.rights())
    if any(same(result, each) for each in readable):
        return False
    if type(result) is bool:  # it often says whether the function has done something
        return None if type(now) is bool or (is_register and now is None) else False
    if type(result) is type(now) or (type(now) is not bool and isinstance(result, Number) and isinstance(now, Number)):
        return True
    if not is_register:
        return False
    return True if now is None or isinstance(now, frozenset) else None


def _was_read(value: Any, result: Any) -> bool:
    """Return whether a list or dictionary is an unchanged part of what the CRDT has handed out or was assigned."""
    places = value._clock.table.copies or {}
    note_items(places)
    found = (copy for copies in places.values() for copy in copies if any(part is result for part, _ in copy.contents))
    return any(not copy.changed() for copy in found)
