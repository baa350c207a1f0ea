"""When many callers commit in two halves, in turn."""

import pytest

from calliope.stores.lanes.turns import SLOWER_AT_MOST, TURN_REQUESTS_MIN, Turns

TWO_HALVES = 2 * TURN_REQUESTS_MIN


def measured(*, gathering_seconds: float, waiting_seconds: float, callers: int = TWO_HALVES) -> Turns:
    """Return turns after a number of callers committed together."""
    turns = Turns()
    turns.gathered(callers, gathering_seconds)
    turns.waited(waiting_seconds)
    return turns


def test_all_callers_commit_together_until_timings_are_measured() -> None:
    assert Turns().share(10_000) == 10_000


def test_half_of_the_waiting_calls_commit_if_the_database_is_faster_than_they_arrive() -> None:
    turns = measured(gathering_seconds=0.002, waiting_seconds=0.001)
    assert turns.share(TWO_HALVES) == TURN_REQUESTS_MIN
    assert turns.share(1_001) == 501


def test_all_callers_commit_together_when_the_database_is_slower() -> None:
    turns = measured(gathering_seconds=0.001, waiting_seconds=0.002)
    assert turns.share(TWO_HALVES) == TWO_HALVES
    assert turns.share(TURN_REQUESTS_MIN, committed=TURN_REQUESTS_MIN) == 0


def test_more_callers_take_longer_to_gather() -> None:
    turns = measured(gathering_seconds=0.001, waiting_seconds=0.002)
    assert turns.share(3 * TWO_HALVES) == 3 * TURN_REQUESTS_MIN


@pytest.mark.parametrize("callers", [1, 2, TURN_REQUESTS_MIN, TWO_HALVES - 1])
def test_a_few_callers_commit_together_however_fast_the_database_is(callers: int) -> None:
    turns = measured(gathering_seconds=1.0, waiting_seconds=0.0)
    assert turns.share(callers) == callers
    assert turns.share(callers // 2, committed=callers - callers // 2) == 0


def test_the_other_half_commits_before_the_first_half_gets_its_replies() -> None:
    turns = measured(gathering_seconds=0.002, waiting_seconds=0.001)
    assert turns.share(100, committed=100) == 100


def test_halves_that_differ_become_equal() -> None:
    turns = measured(gathering_seconds=0.002, waiting_seconds=0.001)
    assert turns.share(236, committed=20) == 128
    assert turns.share(TURN_REQUESTS_MIN, committed=1_000) == TURN_REQUESTS_MIN


def test_too_few_calls_for_a_commit_wait_for_the_previous_callers() -> None:
    turns = measured(gathering_seconds=0.002, waiting_seconds=0.001)
    assert turns.share(TURN_REQUESTS_MIN - 1, committed=1_000) == 0


def test_one_slow_commit_matters_little_but_several_in_a_row_matter() -> None:
    turns = measured(gathering_seconds=0.0015, waiting_seconds=0.001)
    turns.waited(10.0)
    assert 0.001 * SLOWER_AT_MOST < 0.0015
    assert turns.share(TWO_HALVES) == TURN_REQUESTS_MIN
    turns.waited(10.0)
    assert turns.share(TWO_HALVES) == TWO_HALVES
    turns.waited(0.001)
    assert turns.share(TWO_HALVES) == TURN_REQUESTS_MIN
