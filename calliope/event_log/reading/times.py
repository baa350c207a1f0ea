"""Convert the times of event logs to ISO 8601 as Python writes it, such as `2026-03-02T09:15:00+01:00`.

A time without an offset from UTC gets none, and a date without a time of day stays a date. So the same log gives the
same events, whichever program saved it.
"""

import re
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, time, timedelta
from typing import BinaryIO, Literal, cast, get_args

from calliope.event_log.problems import TIME_FORMAT, EventLogError, UnclearValueError
from calliope.event_log.reading.dates import Order, is_ambiguous, order_of, read_date, without_words

Named = Literal["day-first", "month-first", "excel-1900", "excel-1904", "unix"]
"""Time formats with a name; every other format is a pattern of `strptime`, such as "%d.%m.%Y %H:%M"."""

DATE_LENGTH = len("2026-03-02")
"""A longer text in ISO 8601 includes a time of day."""

_CLOCK = re.compile(
    r"(?:^|(?<=[\sT:,]))(\d{1,2})(?::(\d{2})(?::(\d{2})(?:[.,](\d{1,9}))?)?|(?=\s*[ap]\.?m))"
    r"(?:\s*([ap])\.?m\.?)?(?:\s*(Z|UTC|GMT|[+-]\d{2}:?\d{2}))?(?=\s|$)",
    re.IGNORECASE,
)

_MISREAD_AS_ISO = re.compile(r"\d{9}|\d{4}-\d\d-\d\d(?:[+-]\d\d(?::?\d\d)?$|.\d\d(?::\d\d)?[.,])")
"""Matches texts that `fromisoformat` reads as another time.

It accepts any character after the date: a digit of a Unix time, or the sign of an offset. And it takes the 15 in 09.15
for a fraction of a second.
"""

_SERIAL = re.compile(r"\d{5}(?:[.,]\d+)?")
"""Matches a spreadsheet's day numbers, from 1927 to 2173."""

_FIRST_DAYS = {"excel-1900": datetime(1899, 12, 30), "excel-1904": datetime(1904, 1, 1)}

_UNIX_DIGITS = {10: 1, 13: 1_000, 16: 1_000_000}
"""Seconds, milliseconds and microseconds since 1970 UTC, by their number of digits: from 2001 to 2286."""


def checked_time_format(name: str) -> str:
    """Return a valid time format: a name or a pattern.

    Raises:
        ValueError: the format is neither.
    """
    if name in get_args(Named):
        return name
    if "%" not in name:
        raise ValueError(f"the time format must be one of {', '.join(get_args(Named))} or a % pattern, not {name!r}")
    return name


class TimeReader:
    """Reads the times of one log, all in the same way.

    Args:
        time_format: the format of the times. If None, each time shows its own format, and other dates of the log show
            the order of day and month.
        decided: searches for a date that shows the order of day and month; called only once, when the order is
            needed.
    """

    def __init__(self, time_format: str | None = None, decided: Callable[[], Order | None] = lambda: None) -> None:
        self._format = time_format
        self._decided = decided
        self._order = cast(Order, time_format) if time_format in get_args(Order) else None
        self._seen: Order | None = None  # shown by earlier dates; used if the file cannot be searched

    def __call__(self, text: object) -> str:
        """Return a time in ISO 8601.

        Raises:
            UnclearValueError: the time is ambiguous.
            ValueError: the text is not a time, or not in the given format.
        """
        if self._format is not None and self._order is None:
            return _in_format(str(text), self._format)
        if type(text) is not str:
            raise ValueError("it is not text")
        text = text.strip()
        try:
            moment = datetime.fromisoformat(text)
        except ValueError:
            return self._converted(text)
        if _MISREAD_AS_ISO.match(text):
            raise ValueError("it is not in ISO 8601")
        return moment.isoformat() if len(text) > DATE_LENGTH else moment.date().isoformat()

    def _converted(self, text: str) -> str:
        if _SERIAL.fullmatch(text):
            return _from_serial(text, "excel-1900")
        clock = _CLOCK.search(text)
        if clock is None:
            return self._date(text).isoformat()
        rest = f"{text[: clock.start()].rstrip(' T,:')} {text[clock.end() :].strip()}".strip()
        return f"{self._date(rest).isoformat()}T{_time_of(clock)}"

    def _date(self, text: str) -> date:
        text = without_words(text)
        only = order_of(text)
        if self._order is None and is_ambiguous(text):
            self._order = self._decided() or self._seen
            if self._order is None:
                readings = " or ".join([_in_words(read_date(text, order)) for order in get_args(Order)])
                raise UnclearValueError(f"it can be {readings}; state day-first or month-first", TIME_FORMAT)
        order = self._order or ("day-first" if "." in text else only)
        if only not in (None, order):
            reason = f"it can only be {only}, and dates here are read {order}; state how they are written"
            raise UnclearValueError(reason, TIME_FORMAT)
        if "." not in text:
            self._seen = only or self._seen
        return read_date(text, order or "day-first")


def order_in(file: BinaryIO, start: int | None, texts: Callable[[], Iterable[object]]) -> Order | None:
    """Return the order of dates in a file, from those dates that have only one possible order.

    Return None if there are no such dates, or if the file cannot seek. The file keeps its position.

    Args:
        file: the file.
        start: the position where its text begins; None if it cannot seek.
        texts: yields the times of the file, read from there.

    Raises:
        UnclearValueError: the file has dates in both orders.
    """
    if start is None:
        return None
    here = file.tell()
    file.seek(start)
    try:
        orders = {order for text in texts() if isinstance(text, str) and (order := order_of(text))}
    except EventLogError:  # the same error is raised again when the reader reaches the row
        return None
    finally:
        file.seek(here)
    if len(orders) > 1:
        raise UnclearValueError("the file has dates that are day-first, and others that are month-first", TIME_FORMAT)
    return next(iter(orders), None)


def start_of(file: BinaryIO) -> int | None:
    """Return the current position of a file, or None if it cannot seek."""
    return file.tell() if file.seekable() else None


def _in_words(day: date) -> str:
    return f"{day.day} {day:%B %Y}"


def _time_of(clock: re.Match[str]) -> str:
    hour, minute, second, fraction, half, zone = clock.groups()
    number = int(hour)
    if half is not None:
        if not 1 <= number <= 12:
            raise ValueError(f"{clock[0]!r} is not a time of day")
        number = number % 12 + (12 if half in "pP" else 0)
    text = f"{number:02}:{minute or '00'}:{second or '00'}"
    if fraction is not None:
        text += f".{fraction[:6].ljust(6, '0')}"
    if zone is not None:
        text += "+00:00" if zone[0] in "ZUGzug" else f"{zone[:3]}:{zone[-2:]}"
    return time.fromisoformat(text).isoformat()


def _in_format(text: str, time_format: str) -> str:
    if time_format in _FIRST_DAYS:
        return _from_serial(text, time_format)
    if time_format == "unix":
        return _from_unix(text)
    return datetime.strptime(text, time_format).isoformat()


def _from_serial(text: str, time_format: str) -> str:
    """Return a time that a spreadsheet stores as a number of days; rounded to the millisecond."""
    if text.isdecimal():
        return (_FIRST_DAYS[time_format] + timedelta(days=int(text))).date().isoformat()
    milliseconds = round(float(text.replace(",", ".")) * 86_400_000)
    return (_FIRST_DAYS[time_format] + timedelta(milliseconds=milliseconds)).isoformat()


def _from_unix(text: str) -> str:
    whole = text.partition(".")[0]
    factor = _UNIX_DIGITS.get(len(whole))
    if factor is None:
        raise ValueError("it must have 10, 13 or 16 digits: seconds, milliseconds or microseconds since 1970")
    microseconds = round(float(text) * 1_000_000) if factor == 1 else int(whole) * (1_000_000 // factor)
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=microseconds)).isoformat()
