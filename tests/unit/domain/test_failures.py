"""Which failures use up an attempt of a job, a command or a step."""

import pytest

from calliope.domain.reacting.failures import COMMAND, JOB, LONE_COMMAND, STEP, waits_for
from calliope.domain.reacting.outages import is_outage
from calliope.errors import StorageError
from calliope.runtime.not_arrived import NotArrivedError


class ShutdownError(Exception):
    sqlstate = "57P01"


POLICIES = JOB, STEP, COMMAND, LONE_COMMAND


@pytest.mark.parametrize(
    ("error", "awaited"),
    [
        (ValueError(), [None] * 4),
        (StorageError("away"), ["journal"] * 4),
        (ShutdownError(), ["postgres"] * 4),
        (ConnectionError(), [None, "service", "service", None]),
        (NotArrivedError(), [None, "file", "file", "file"]),
    ],
)
def test_each_kind_of_work_waits_for_what_its_policy_names(error, awaited):
    assert [waits_for(error, policy, is_outage) for policy in POLICIES] == awaited


def test_a_users_test_decides_about_everything_but_the_journal():
    errors = StorageError("away"), ShutdownError(), ConnectionError(), NotArrivedError()
    assert [waits_for(error, STEP, lambda _: False) for error in errors] == ["journal", None, None, None]


def test_a_missing_file_is_no_outage_of_a_service():
    assert waits_for(NotArrivedError(), COMMAND - {"file"}, is_outage) is None
