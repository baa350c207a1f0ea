"""Which values of columns can change in place, and whether one differs from its earlier copy."""

from contextlib import suppress
from dataclasses import fields
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from typing import Any
from uuid import UUID

from sqlalchemy import ClauseElement

_SIGNS_OF_RECORDS = ("__dataclass_fields__", "__pydantic_fields_set__", "__composite_values__")
_CONSTANT = (str, int, float, bytes, memoryview, date, time, timedelta, Decimal, UUID, Enum, ClauseElement)
_BY_IDENTITY: object = object.__eq__


def can_change(value: object) -> bool:
    """Return whether a value is a container or a record of the kinds that SQLAlchemy's users store."""
    is_record = any(hasattr(value, sign) for sign in _SIGNS_OF_RECORDS)
    return is_record or isinstance(value, (list, dict, set, bytearray))


def may_change(value: object) -> bool:
    """Return whether a value is of any other class than those that are known to be constant."""
    return value is not None and not isinstance(value, _CONSTANT)


def differs(value: Any, copy: Any) -> bool:
    """Compare as a stored text would: there `true` is not `1`, NaN equals NaN, and objects have no identity.

    Values that cannot be compared differ, such as objects that contain themselves.
    """
    with suppress(Exception):
        return _differs(value, copy)
    return True


def parts_of(composite: Any) -> list[Any]:
    """Return the values that a composite has for its columns."""
    if hasattr(composite, "__composite_values__"):
        return list(composite.__composite_values__())
    return [getattr(composite, each.name) for each in fields(composite)]


def _differs(value: Any, copy: Any) -> bool:
    if value is copy:
        return False
    if isinstance(value, dict) and isinstance(copy, dict):
        return value.keys() != copy.keys() or any(_differs(each, copy[key]) for key, each in value.items())
    if isinstance(value, list | tuple) and isinstance(copy, list | tuple):
        return len(value) != len(copy) or any(map(_differs, value, copy))
    if type(value) is not type(copy):
        return True
    if hasattr(value, "__array_interface__"):
        return bool(value.tobytes() != copy.tobytes())
    if type(value).__eq__ is _BY_IDENTITY:
        return (state := _state_of(value)) is None or _differs(state, _state_of(copy))
    return bool(value != copy)


def _state_of(value: Any) -> Any:
    state, kind = value.__getstate__(), type(value)
    if not isinstance(state, dict):
        return state
    return {name: part for name, part in state.items() if not isinstance(getattr(kind, name, None), cached_property)}
