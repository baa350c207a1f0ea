"""Schedules: when a job runs. `Once`, `Every` (an interval) and `Cron` are values; none of them reads a clock.

The package `cronsim` (extra `jobs`) parses cron expressions; `clock_changes` says what happens when clocks change.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from calliope.domain.jobs.clock_changes import next_shown
from calliope.runtime.extras import MissingExtraError
from calliope.runtime.instants import microseconds_of

try:
    from cronsim import CronSim, CronSimError
except ImportError:  # an extra
    CronSim = None  # type: ignore[assignment,misc] # without it there are no cron expressions

INTERVAL_MIN = timedelta(milliseconds=1)
"""The shortest interval between two runs of a job."""


class Once(msgspec.Struct, frozen=True, tag="once"):
    """One run.

    Attributes:
        at: when, as an aware datetime.
    """

    at: datetime

    def __post_init__(self) -> None:
        microseconds_of("at", self.at)

    def next_after(self, time: datetime) -> datetime | None:
        """Return the first run after a time, or None."""
        return self.at if self.at > time else None

    def last_until(self, time: datetime) -> datetime | None:
        """Return the last run until a time, that time included, or None."""
        return self.at if self.at <= time else None


class Every(msgspec.Struct, frozen=True, tag="every"):
    """Runs at an interval, counted from a start, so that they do not drift.

    Attributes:
        interval: the time between two runs, at least a millisecond.
        start: when the first run is, as an aware datetime; an interval after it is scheduled, if not given.
    """

    interval: timedelta
    start: datetime | None = None

    def __post_init__(self) -> None:
        if self.start is not None:
            microseconds_of("start", self.start)
        if not isinstance(self.interval, timedelta):
            raise TypeError(f"interval must be a timedelta, not {self.interval!r}")
        if self.interval < INTERVAL_MIN:
            raise ValueError(f"interval must be at least {INTERVAL_MIN}, not {self.interval!r}")

    def next_after(self, time: datetime) -> datetime | None:
        """Return the first run after a time, or None if it would be after the year 9999."""
        start = self._start
        try:
            return start if time < start else start + ((time - start) // self.interval + 1) * self.interval
        except OverflowError:
            return None

    def last_until(self, time: datetime) -> datetime | None:
        """Return the last run until a time, that time included, or None."""
        start = self._start
        return None if time < start else start + (time - start) // self.interval * self.interval

    @property
    def _start(self) -> datetime:
        if self.start is None:
            raise ValueError("an interval without a start begins when it is scheduled, and this one was not")
        return self.start


class _CheckedOnCall(msgspec.StructMeta):
    """Checks what a program creates, but not what is read from a journal.

    A time zone may be known where a job is scheduled and unknown where it is read. Reading must not fail then: it would
    stop all other jobs too.
    """

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        created = super().__call__(*args, **kwargs)
        created.check()
        return created


class Cron(msgspec.Struct, frozen=True, tag="cron", metaclass=_CheckedOnCall):
    """Runs at the times that a cron expression names.

    Attributes:
        expression: five fields: minute, hour, day of month, month, day of week. With six, the first is the second.
        timezone: the time zone whose clock the expression refers to, such as "Europe/Berlin".
    """

    expression: str
    timezone: str = "UTC"

    def check(self) -> None:
        """Check that this program can tell when the runs are.

        Raises:
            ValueError: the expression is not valid, or the time zone is unknown here.
            ModuleNotFoundError: `cronsim` is not installed.
        """
        self._wall_times(datetime(2000, 1, 1))
        _zone(self.timezone)

    def next_after(self, time: datetime) -> datetime | None:
        """Return the first run after a time, or None if there is none for fifty years; raise what `check` raises."""
        return next_shown(self._wall_times, _zone(self.timezone), time, fixed=self._is_fixed)

    def last_until(self, time: datetime) -> datetime | None:
        """Return the last run until a time, that time included, or None; raise what `check` raises."""
        for lookback in _LOOKBACKS:
            last, following = None, self.next_after(time - lookback)
            while following is not None and following <= time:
                last, following = following, self.next_after(following)
            if last is not None:
                return last
        return None

    @property
    def _is_fixed(self) -> bool:
        minute, hour = self.expression.split()[-5:-3]
        return not minute.startswith("*") and not hour.startswith("*")

    def _wall_times(self, after: datetime) -> Iterator[datetime]:
        if CronSim is None:
            raise MissingExtraError("cron expressions need cronsim: pip install 'calliope-streams[jobs]'")
        try:
            times: Iterator[datetime] = CronSim(self.expression, after)
        except CronSimError as error:
            raise ValueError(f"{self.expression!r} is not a cron expression: {error}") from error
        return times


_LOOKBACKS = (
    timedelta(seconds=1),
    timedelta(minutes=1),
    timedelta(hours=1),
    *(timedelta(days=days) for days in (1, 31, 366, 9 * 366, 50 * 366)),
)
"""How far `Cron.last_until` looks back, step by step, so that it passes few runs whatever the interval.

It searches forward from there with `next_after`: two searches with rules of their own could contradict each other, and
a scheduler would then run a job without end.
"""


Schedule = Once | Every | Cron


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:  # ZoneInfoNotFoundError is a KeyError
        raise ValueError(f"{name!r} is not a time zone that this computer knows") from error
