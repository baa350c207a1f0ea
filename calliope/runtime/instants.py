"""Converts points in time to the form in which journals store and compare them: microseconds since 1970 UTC."""

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from calliope.limits import TIMESTAMP_MAX

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)

MicrosecondClock = Callable[[], int]
"""Returns microseconds since 1970 UTC."""


def system_clock() -> int:
    """Return the system's time, in microseconds since 1970 UTC."""
    return time.time_ns() // 1000


def datetime_of(microseconds: int) -> datetime:
    """Return a point in time as an aware datetime in UTC."""
    return EPOCH + timedelta(microseconds=microseconds)


def microseconds_of(name: str, at: object) -> int:
    """Return an aware datetime as microseconds since 1970 UTC; otherwise raise an error that names it.

    Raises:
        TypeError: the value is not a datetime.
        ValueError: the datetime has no time zone, or is before 1970.
    """
    if not isinstance(at, datetime):
        raise TypeError(f"{name} must be a datetime, not {at!r}")
    if at.utcoffset() is None:
        raise ValueError(f"{name} must have a time zone, such as datetime.UTC; {at!r} has none")
    microseconds = (at - EPOCH) // _MICROSECOND
    if microseconds < 0:
        raise ValueError(f"{name} must not be before 1970, as {at!r} is")
    return microseconds


def due_at(at: object, after: object, since: int) -> int:
    """Return the time given by either a datetime or a duration, in microseconds since 1970 UTC.

    Args:
        at: an aware datetime, or None.
        after: a timedelta that is not negative, or None.
        since: the start of the duration.

    Raises:
        TypeError, ValueError: not exactly one of the two is given, or the value is invalid.
    """
    if (at is None) == (after is None):
        raise ValueError(f"exactly one of at and after must be given, not at={at!r} and after={after!r}")
    if at is not None:
        return microseconds_of("at", at)
    if not isinstance(after, timedelta):
        raise TypeError(f"after must be a timedelta, not {after!r}")
    if after < timedelta(0):
        raise ValueError(f"after must not be negative, as {after!r} is")
    return min(since + after // _MICROSECOND, TIMESTAMP_MAX)
