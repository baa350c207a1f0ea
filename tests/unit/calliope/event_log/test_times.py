import pytest

from calliope.event_log.problems import UnclearValueError
from calliope.event_log.reading.dates import orders_of
from calliope.event_log.reading.times import TimeReader, checked_time_format

IN_ISO_8601 = {
    "2026-03-02 09:15": "2026-03-02T09:15:00",
    "2026-03-02T09:15:00Z": "2026-03-02T09:15:00+00:00",
    "2026-03-02": "2026-03-02",
    "2026-3-2 9:15": "2026-03-02T09:15:00",
    "02.03.2026 09:15:00": "2026-03-02T09:15:00",
    "2.3.26": "2026-03-02",
    "2.3.71": "1971-03-02",
    "13/3/2026 5:00 PM": "2026-03-13T17:00:00",
    "3/13/2026 12:00 a.m.": "2026-03-13T00:00:00",
    "2026/03/02 09:15:00.5 +0100": "2026-03-02T09:15:00.500000+01:00",
    "Mar 2, 2026 9:15 AM": "2026-03-02T09:15:00",
    "2-Mar-26": "2026-03-02",
    "Mon Mar  2 09:15:00 2026": "2026-03-02T09:15:00",
    "Mon, 02 Mar 2026 09:15:00 GMT": "2026-03-02T09:15:00+00:00",
    "02/Mar/2026:09:15:00 +0100": "2026-03-02T09:15:00+01:00",
    "2. März 2026 17:45": "2026-03-02T17:45:00",
    "2 de marzo de 2026": None,
    "févr. 3, 2026": "2026-02-03",
    "46083.3854166667": "2026-03-02T09:15:00",
    "46083,3854166667": "2026-03-02T09:15:00",
    "46083": "2026-03-02",
    "tomorrow": None,
    "12": None,
    "12:30": None,
    "March 2026": None,
    "2 March": None,
    "30.02.2026": None,
    "02.03.2026 25:00": None,
    "2 Mar 2026 09:15 EST": "2026-03-02T09:15:00-05:00",
    "2026-03-02 09:15:00 CET": "2026-03-02T09:15:00+01:00",
    "2026-07-02T09:15CEST": "2026-07-02T09:15:00+02:00",
    "Mon Mar 02 09:15:00 CET 2026": "2026-03-02T09:15:00+01:00",
    "2026-03-02 09:15 GMT+1": "2026-03-02T09:15:00+01:00",
    "2026-03-02 9:15 PM UTC-3:30": "2026-03-02T21:15:00-03:30",
    "2026-03-02 09:15 UTC+530": "2026-03-02T09:15:00+05:30",
    "2026-03-02 09:15 UTC +01:00": "2026-03-02T09:15:00+01:00",
    "2.3.2026 09:15 +01": "2026-03-02T09:15:00+01:00",
    "Mon Mar 02 2026 09:15:00 GMT+0100 (Central European Standard Time)": "2026-03-02T09:15:00+01:00",
    "2026-03-02 09:15:00 -0600 CST": "2026-03-02T09:15:00-06:00",
    "2026-03-02T09:15:00+01:00[Europe/Berlin]": "2026-03-02T09:15:00+01:00",
    "09:15 OCT 2 2026": "2026-10-02T09:15:00",
    "2026-03-02 09:15 Etc/GMT+1": None,
    "2026-03-02 09:15 GMT+25": None,
    "2026-03-02 09:15 CET+1": None,
    "2026-03-02 09:15:00 (CET)": None,
    "2026-03-02 09:15:00.123 (CET)": None,
    "2 Mar 2026 09:15 XYZ": None,
    "99-03-13": "1999-03-13",
    "13-03-99": "1999-03-13",
    "03/13/26": "2026-03-13",
    "31/02/26": None,
    "1/2/3": None,
    "Mon, 02.03.2026 09:15": "2026-03-02T09:15:00",
    "3/13/2026 Fri": "2026-03-13",
    "2 Mar 2026 9 PM": "2026-03-02T21:00:00",
    "2 Mar 71": "1971-03-02",
    " 2026-03-02T09:15:00+01 ": "2026-03-02T09:15:00+01:00",
    "2.3.2026 9h15": None,
    "2 March 2026 0915": None,
    "2nd 3 2026": None,
    "2026-03-02 09.15": None,
    "2026-03-02 09:15.5": None,
    "2026-03-02+01:00": None,
    "1701021200123": None,
}
"""None: it is not a time, or lacks a part that must not be guessed."""


@pytest.mark.parametrize("text", IN_ISO_8601)
def test_a_time_is_read_or_refused(text: str) -> None:
    expected = IN_ISO_8601[text]
    if expected is None:
        with pytest.raises(ValueError, match=r"."):
            TimeReader()(text)
    else:
        assert TimeReader()(text) == expected


@pytest.mark.parametrize(
    ("time_format", "text", "expected"),
    [
        ("day-first", "3/2/2026", "2026-02-03"),
        ("month-first", "3/2/2026", "2026-03-02"),
        ("month-first", "3.2.2026", "2026-03-02"),
        ("year-first", "26-03-13", "2026-03-13"),
        ("year-first", "26-Mar-13", "2026-03-13"),
        ("day-first", "26-03-13", "2013-03-26"),
        ("CST=+08:00", "2026-03-02 09:15 CST", "2026-03-02T09:15:00+08:00"),
        ("month-first,CST=-06:00,CDT=-05:00", "7/2/26 9:15 CDT", "2026-07-02T09:15:00-05:00"),
        ("%Y-%m-%d %H:%M %Z", "2026-03-02 09:15 CET", "2026-03-02T09:15:00+01:00"),
        ("%b %d, %Y %H %Z,IST=+05:30", "Oct 2, 2026 09 IST", "2026-10-02T09:00:00+05:30"),
        ("%Y-%m-%d %H:%M %Z", "2026-03-02 09:15 UTC", "2026-03-02T09:15:00+00:00"),
        ("excel-1904", "44621.5", "2026-03-02T12:00:00"),
        ("unix", 1772442900, "2026-03-02T09:15:00+00:00"),
        ("unix", "1772442900.25", "2026-03-02T09:15:00.250000+00:00"),
        ("unix", "1772442900123", "2026-03-02T09:15:00.123000+00:00"),
        ("%d.%m.%y %H Uhr", "02.03.26 09 Uhr", "2026-03-02T09:00:00"),
    ],
)
def test_a_stated_format_is_followed(time_format: str, text: object, expected: str) -> None:
    assert TimeReader(checked_time_format(time_format))(text) == expected


def test_a_date_that_fits_both_orders_follows_the_others() -> None:
    asked: list[None] = []
    read = TimeReader(decided=lambda: asked.append(None) or "month-first")  # type: ignore[func-returns-value]
    assert [read("3/2/2026"), read("4/2/2026"), read("5/5/2026")] == ["2026-03-02", "2026-04-02", "2026-05-05"]
    assert len(asked) == 1
    with pytest.raises(UnclearValueError, match="it can only be day-first, and dates here are read month-first"):
        read("13/2/2026")


def test_a_format_must_be_known_or_a_pattern() -> None:
    with pytest.raises(ValueError, match=r"must be one of day-first, month-first, .* or a % pattern, not 'american'"):
        checked_time_format("american")


def test_a_file_that_cannot_be_searched_follows_its_earlier_dates() -> None:
    read = TimeReader()
    assert [read("13/2/2026"), read("3/2/2026")] == ["2026-02-13", "2026-02-03"]


WITH_WORDS = ["Mon 3/2/2026 9:00", "Monday, 3/2/2026 at 9:00 AM", "3/2/2026 9am", "Tue. 3/2/2026 9:00"]


@pytest.mark.parametrize("text", WITH_WORDS)
def test_words_beside_a_numeric_date_do_not_decide_its_order(text: str) -> None:
    with pytest.raises(UnclearValueError, match="3 February 2026 or 2 March 2026"):
        TimeReader()(text)
    assert TimeReader("day-first")(text) == "2026-02-03T09:00:00"
    assert orders_of(text.replace("3/2", "13/2")) == {"day-first"}


@pytest.mark.parametrize(
    ("time_format", "text", "reason"),
    [
        (None, "26-03-13 09:15", "26 March 2013 or 13 March 2026; state day-first or year-first"),
        (None, "26.03.13", "state day-first or year-first"),
        (None, "10/11/12", "state day-first or month-first or year-first"),
        (None, "2026-03-02 09:15 CST", r"CST can be -06:00 .* or \+08:00 .* as in CST=-06:00"),
        (None, "2026-03-02 09:15 NPT", "NPT is not a known time zone"),
        ("year-first", "13/03/2026", "it can only be day-first"),
        ("%Y-%m-%d", "2.3.2026", "does not fit the time format '%Y-%m-%d'"),
    ],
)
def test_an_unclear_time_names_its_meanings(time_format: str | None, text: str, reason: str) -> None:
    with pytest.raises(UnclearValueError, match=reason):
        TimeReader(time_format)(text)
