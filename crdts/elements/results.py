"""Finds functions that return a new value in place of changing their argument, such as `lambda n: n.value + 1`.

An update ignores the result of its function, and correct functions return whatever their last call returned. So a
result counts as a mistake only if the function changed nothing, and the result could be the CRDT's value but is neither
that value nor a part of it. The result of a union is a mistake even after a change.
"""
# ruff: noqa: SLF001 - this module is a part of the types

import warnings
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from numbers import Number
from typing import Any, TypeVar

from crdts.causality.operation import Operation
from crdts.crdt_type import CrdtType
from crdts.elements.copies import parts_of, same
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


def harmless(owner: Any, result: T) -> T:
    """Note that a method's result is no new value, although it may look like one; return it."""
    return _noted(owner, result, is_new=False)


def derived(owner: Any, result: T) -> T:
    """Note that a method's result is a new value that the CRDT does not have; return it."""
    return _noted(owner, result, is_new=True)


def check_result(value: Any, result: Any, *, has_changed: bool) -> None:
    """Check the result of a function that was to change a CRDT. Warn if a correct function often has this result too.

    Raises:
        TypeError: The result is a new value for the CRDT.
    """
    if result is None or type(result) is Operation or result is value:
        return
    noted = value._clock.table.result
    is_new = noted[1] if noted is not None and noted[0] is result else None
    if is_new is False or (has_changed and not is_new):
        return
    if isinstance(result, CrdtType) and result.type_name == value.type_name:
        is_mistake: bool | None = result.value != value.value
    else:
        is_mistake = _is_mistake(value, result)
    if is_mistake is False:
        return
    call = next((calls for ending, calls in _CALLS.items() if value.type_name.endswith(ending)), "its methods")
    message = (
        f"the function given to update returned {shortened(result, 100)}, but a result is never stored. To change "
        f"the {value.type_name}, call {call} on the function's argument. If no change is meant, return None"
    )
    if is_mistake:
        raise TypeError(message)
    warnings.warn(message, RuntimeWarning, stacklevel=1)


def _noted(owner: Any, result: T, *, is_new: bool) -> T:
    table = owner._clock.table
    if table.copies is not None:
        table.result = (result, is_new)
    return result


def _is_mistake(value: Any, result: Any) -> bool | None:
    """Return whether a result is a new value for a CRDT; None if that cannot be told."""
    if isinstance(value, AbstractSet):
        return isinstance(result, AbstractSet) and value != result
    if isinstance(value, Mapping):
        return isinstance(result, Mapping) and not _was_read(value, result) and dict(result) != value.value  # type: ignore[attr-defined]
    if isinstance(value, Sequence):
        if not isinstance(result, list) or _was_read(value, result) or same(result, list(value)):
            return False
        return True if any(result) else None  # as from `[each in items and items.remove(each) for each in old]`
    return _is_other_scalar(value, result)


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
    """Return whether a list or dictionary is a part of what the CRDT has handed out or was assigned."""
    places = value._clock.table.copies or {}
    return any(part is result for copies in places.values() for copy in copies for part, _ in copy.contents)
