"""24:00 is the end of its day."""

import pytest

from calliope.event_log.reading.times import TimeReader


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("14.03.2026 24:00", "2026-03-15T00:00:00"),
        ("31 Dec 2026 24:00:00 +02:00", "2027-01-01T00:00:00+02:00"),
        ("2026-02-28T24:00", "2026-03-01T00:00:00"),
    ],
)
def test_24_00_is_the_next_midnight(text, expected):
    assert TimeReader()(text) == expected


def test_there_is_no_later_time():
    with pytest.raises(ValueError, match="24"):
        TimeReader()("14.03.2026 24:01")
