"""Read dates as people and spreadsheets write them: 2.3.2026, 3/2/26, 2 Mar 2026.

The date 3/2/2026 alone does not show whether it is in February or in March. So the caller must know the order of day
and month, from other dates in the same file or from the user. In dates with dots, the day comes before the month.
A date such as 26-03-13 may also begin with its year.
"""

import re
from datetime import date, datetime
from functools import cache, lru_cache
from typing import Any, ClassVar, Literal

lazy import dateutil.parser

from calliope.event_log.problems import TIME_FORMAT, UnclearValueError

Order = Literal["day-first", "month-first", "year-first"]

DATES_CACHED = 4_096
"""The number of cached dates. A log has many rows per day, so most dates have been read before."""

TEXT_LENGTH_MAX = 200
"""No time is longer. This bounds the caches and the work of the patterns."""

_NUMERIC = re.compile(r"(\d{4}|\d{1,2})([./-])(\d{1,2})\2(\d{4}|\d{1,2})\.?")

_WEEKDAY = r"(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*\.?"

_AMONG_WORDS = re.compile(rf"(?:{_WEEKDAY},?\s*)?(\d+[./-]\d+[./-]\d+)\.?(?:,?\s*(?:{_WEEKDAY}|at))*", re.IGNORECASE)
"""Matches a numeric date with the words that may stand beside it, as in "Mon, 3/2/2026 at"."""

_TWO_DIGITS_PIVOT = 69
"""Two-digit years from this one on are in the 20th century, as in POSIX."""

_MONTHS = (
    "jan january januar janvier janv enero ene gennaio gen januari janeiro",
    "feb february februar février fevrier févr febrero febbraio februari fevereiro fev",
    "mar march märz mrz maerz mär mars marzo maart mrt março",
    "apr april avril avr abril abr aprile",
    "may mai mayo maggio mag mei maio",
    "jun june juni juin junio giugno giu junho",
    "jul july juli juillet juil julio luglio lug julho",
    "aug august août aout agosto ago augustus",
    "sep sept september septembre septiembre settembre set setembro",
    "oct october oktober okt octobre octubre ottobre ott outubro out",
    "nov november novembre noviembre novembro",
    "dec december dezember dez décembre decembre déc diciembre dic dicembre dezembro",
)
"""The names of the months in English, German, French, Spanish, Italian, Dutch and Portuguese."""

_DEFAULTS = (datetime(2000, 1, 1), datetime(2001, 2, 2, 1, 1, 1))

_MONTH_NAMES = frozenset(" ".join(_MONTHS).split())


def without_words(text: str) -> str:
    """Return a numeric date without its weekday and without "at"; return any other text unchanged."""
    match = _AMONG_WORDS.fullmatch(text)
    return text if match is None else match[1]


def orders_of(text: str) -> frozenset[Order]:
    """Return the possible orders of the date at the beginning of a text; none if the order does not matter."""
    found = _AMONG_WORDS.match(text.strip()[:TEXT_LENGTH_MAX])
    return _orders(found[1]) if found else frozenset()


@lru_cache(maxsize=DATES_CACHED)
def _orders(text: str) -> frozenset[Order]:
    match = _NUMERIC.fullmatch(text)
    if match is None or len(match[1]) > 2:
        return frozenset()
    first, middle, last = int(match[1]), int(match[3]), int(match[4])
    days_and_months: dict[Order, tuple[int, int]] = {}
    if len(match[4]) > 1:
        days_and_months = {"day-first": (first, middle), "month-first": (middle, first)}
    if len(match[1]) == 2 and len(match[4]) <= 2:
        days_and_months["year-first"] = (last, middle)
    # Not the calendar decides: a mistyped 31/02/26 must not become a date in 2031.
    orders = {order for order, (day, month) in days_and_months.items() if 1 <= day <= 31 and 1 <= month <= 12}
    return frozenset(orders - {"month-first"} if match[2] == "." and "day-first" in orders else orders)


@lru_cache(maxsize=DATES_CACHED)
def read_date(text: str, order: Order) -> date:
    """Return a date. The order matters only for dates that do not start with a year of four digits.

    Raises:
        ValueError: the text is not a date, or not a date in this order.
    """
    match = _NUMERIC.fullmatch(text)
    if match is None:
        return _named_date(text, is_year_first=order == "year-first")
    first, middle, last = int(match[1]), int(match[3]), int(match[4])
    if len(match[1]) > 2:
        return date(first, middle, last)
    if len(match[1 if order == "year-first" else 4]) == 1:
        raise ValueError(f"{text!r} lacks the year")
    if order == "year-first":
        return date(_full_year(first), middle, last)
    if len(match[4]) == 2:
        last = _full_year(last)
    return date(last, middle, first) if order == "day-first" else date(last, first, middle)


def _full_year(two_digits: int) -> int:
    return two_digits + (1900 if two_digits >= _TWO_DIGITS_PIVOT else 2000)


def _named_date(text: str, *, is_year_first: bool) -> date:
    """Return a date whose month has a name.

    `dateutil` takes missing parts from a default. So we parse with two defaults: the results agree in exactly the parts
    that the text has.
    """
    if _MONTH_NAMES.isdisjoint(re.findall(r"[^\W\d_]+", text.lower())):  # dateutil would guess the order of numbers
        raise ValueError(f"{text!r} is not a date")
    one, other = [_parser().parse(text, default=default, yearfirst=is_year_first) for default in _DEFAULTS]
    if one.date() != other.date():
        raise ValueError(f"{text!r} lacks the day, the month or the year")
    if one.hour == other.hour or one.minute == other.minute or one.second == other.second:
        raise ValueError(f"{text!r} has a time of day in an unknown form")
    day: date = one.date()
    return day


@cache
def _parser() -> Any:
    try:
        parser = dateutil.parser
    except ModuleNotFoundError as error:
        reason = "reading names of months requires dateutil: pip install 'calliope-streams[logs]'"
        raise UnclearValueError(reason, TIME_FORMAT) from error

    class Words(parser.parserinfo):  # type: ignore[name-defined,misc]
        MONTHS: ClassVar = [tuple(names.split()) for names in _MONTHS]

        def convertyear(self, year: int, century_specified: bool = False) -> int:  # noqa: FBT001, FBT002
            """Return the year as in numeric dates; dateutil's own choice of the century depends on today's date."""
            return year if century_specified or year >= 100 else _full_year(year)

    return parser.parser(Words())
