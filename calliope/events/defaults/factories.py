"""Finds out whether a `default_factory` gives another value in each read, as `uuid4` and `datetime.now` do.

Only its results count. Its code would not tell: any function can be constant.
"""

import time
from datetime import UTC, date, datetime
from typing import Any

from calliope.events.layouts import StoredField
from calliope.events.values.changes import first_change
from calliope.events.values.parts import parts_of

_ZONE_SECONDS = (-12 * 3600, 0, 14 * 3600)
"""The offsets of the westernmost time zone, of UTC and of the easternmost zone."""

_UNITS_PER_SECOND = (1, 10**3, 10**6, 10**9)

_PRESENT_SECONDS = 60


def varies(field: StoredField, owner: Any) -> bool:
    """Return whether the default of a field varies. The first question calls the factory twice; the answer is kept.

    Args:
        field: a field that a payload lacks.
        owner: the object that was read from that payload.
    """
    if field.factory is None:
        return False
    if field.varies is None:
        arguments = [dict(vars(owner))] if field.takes_fields else []
        first = field.factory(*arguments)
        # A factory that takes the other fields may copy the present day from them. This step comes between the calls,
        # so that a clock has advanced by some microseconds.
        is_present = _has_present(first, time.time()) and not field.takes_fields
        field.varies = is_present or first_change(first, field.factory(*arguments)) is not None
    return field.varies


def _has_present(value: Any, now: float) -> bool:
    """Return whether a value or one of its parts is the present day or time, on which two calls may agree."""
    days = [datetime.fromtimestamp(now + seconds, UTC).date().isoformat() for seconds in _ZONE_SECONDS]
    waiting, seen = [value], set[int]()
    for part in waiting:
        if isinstance(part, date | str) and any(day in str(part) for day in days):
            return True
        if type(part) in (int, float) and any(
            (now - _PRESENT_SECONDS) * unit < part < (now + _PRESENT_SECONDS) * unit for unit in _UNITS_PER_SECOND
        ):
            return True
        if id(part) not in seen:
            seen.add(id(part))
            waiting += [inner for _, inner in parts_of(part)]
    return False
