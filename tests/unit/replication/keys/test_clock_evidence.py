"""Which clocks must say that a key has expired, as a table."""

from dataclasses import replace

import pytest

from crdts.registers import CLOCKS_APART_SECONDS
from replication.keys.clock_evidence import ClockEvidence, Votes, count_votes

GRACE, NOW, YEAR = 60.0, 1060.0, 365 * 86_400.0

USUAL = ClockEvidence(
    expires_at=NOW - GRACE,
    now=NOW,
    member_count=5,
    is_own=False,
    is_measured=False,
    at_setter=None,
    is_setter_alive=False,
)
"""One of five members has set the time and is gone. The grace period has just ended."""

# Each row: what differs from `USUAL`, the clocks with us and against us, may it delete, may an update replace.
TABLE = {
    "the only member": ({"member_count": 1, "expires_at": NOW}, (1, 0), True, True),
    "no list of members, an own time": ({"member_count": None, "is_own": True}, (1, 0), True, True),
    "no list of members, another replica's time": ({"member_count": None}, (1, 0), False, False),
    "a measured period, against all clocks": ({"is_own": True, "is_measured": True}, (1, 4), True, True),
    "an own time without a witness": ({"is_own": True}, (1, 0), False, False),
    "an own time with a witness needs no grace": ({"is_own": True, "expires_at": NOW}, (2, 0), True, True),
    "an own time with a witness, outvoted": ({"is_own": True}, (2, 3), True, False),
    "the setter agrees": ({"at_setter": NOW, "is_setter_alive": True}, (2, 0), True, True),
    "the setter agrees, but is no member now": ({"at_setter": NOW}, (1, 0), False, False),
    "within the grace period here": ({"at_setter": NOW + 1, "now": NOW - 1}, (5, 0), False, True),
    "within the grace period at the setter": ({"at_setter": NOW - 1}, (5, 0), False, True),
    "the setter is alive, and its clock unknown": ({"is_setter_alive": True}, (4, 0), False, True),
    "the setter is gone, a majority agrees": ({}, (3, 1), True, True),
    "the setter is gone, a minority agrees": ({}, (2, 0), False, True),
    "half of the members are no majority": ({"member_count": 4}, (2, 0), False, True),
    "the setter is far ahead, a majority agrees": ({"at_setter": NOW + YEAR}, (3, 1), True, True),
    "the setter is far ahead, the clocks are tied": ({"at_setter": NOW + YEAR}, (2, 2), False, True),
    "one clock against the clock here": ({}, (1, 1), False, False),
}


@pytest.mark.parametrize("name", TABLE)
def test_who_may_delete_an_expired_key(name):
    differences, votes, may_delete, may_replace = TABLE[name]
    evidence = replace(USUAL, **differences)
    assert evidence.may_delete(Votes(*votes), GRACE) is may_delete
    assert evidence.may_replace(Votes(*votes), is_unrestored_hub=False) is may_replace


def test_a_hub_relies_on_its_clock_only_while_it_knows_no_other():
    assert USUAL.may_replace(Votes(1, 0), is_unrestored_hub=True)
    assert not USUAL.may_replace(Votes(1, 1), is_unrestored_hub=True)


def test_the_clock_here_has_a_vote():
    assert count_votes([]) == (1, 0)
    assert count_votes([-CLOCKS_APART_SECONDS, 0.0, CLOCKS_APART_SECONDS + 1]) == (3, 1)
