"""The switch interval is only borrowed. The process counts as busy here, and the tests move the clock."""

import os
import sys
import time
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from calliope.flow import Source
from calliope.runtime.hurry import switch_interval, system
from calliope.runtime.hurry.switch_interval import (
    KEEP_VARIABLE,
    LOW_SECONDS,
    SHORT_SECONDS,
    STEADY_SECONDS,
    SWITCH_INTERVAL,
)
from calliope.synchronous import background_loop
from tests.helpers.waiting import block_until

CALL, OTHER_CALL = object(), object()


def microseconds() -> int:
    return round(sys.getswitchinterval() * 1e6)


def is_at(seconds: float) -> bool:
    return microseconds() == round(seconds * 1e6)


class Clock:
    now = 0.0

    def pass_until_given_back(self, seconds: float) -> None:
        self.now += seconds
        block_until(lambda: not SWITCH_INTERVAL._borrowed.locked())


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clock]:
    block_until(lambda: not SWITCH_INTERVAL._borrowed.locked())
    clock, usual = Clock(), sys.getswitchinterval()
    monkeypatch.setattr(switch_interval, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(system.CpuShare, "restart", lambda _: (1.0, 0.0))
    monkeypatch.delenv(KEEP_VARIABLE, raising=False)
    SWITCH_INTERVAL._reset()
    sys.setswitchinterval(0.005_000_5)
    yield clock
    clock.pass_until_given_back(3_600)
    SWITCH_INTERVAL._reset()
    sys.setswitchinterval(usual + 5e-7)


@pytest.mark.parametrize("usual", [5_000, 3_000, 1_001, 20_000, 249, 1_000_000])
def test_the_interval_comes_back_exactly(clock, usual):
    sys.setswitchinterval((usual + 0.5) / 1e6)
    for _ in range(3):
        SWITCH_INTERVAL.begin(CALL)
        assert is_at(SHORT_SECONDS)
        SWITCH_INTERVAL.end(CALL)
        clock.pass_until_given_back(0.02)
        assert microseconds() == usual


def test_it_stays_low_until_the_last_call_ends(clock):
    SWITCH_INTERVAL.begin(CALL)
    SWITCH_INTERVAL.begin(OTHER_CALL)
    SWITCH_INTERVAL.end(CALL)
    clock.now += LOW_SECONDS / 2
    time.sleep(0.02)  # several rounds of the thread that gives it back
    assert is_at(SHORT_SECONDS)


def test_a_value_that_the_application_sets_meanwhile_stays(clock):
    SWITCH_INTERVAL.begin(CALL)
    sys.setswitchinterval(0.02)
    clock.pass_until_given_back(1)
    assert is_at(0.02)


def test_a_low_value_that_the_application_has_saved_and_put_back_does_not_stay(clock):
    SWITCH_INTERVAL.begin(CALL)
    saved = sys.getswitchinterval()
    clock.pass_until_given_back(1)
    sys.setswitchinterval(saved)
    SWITCH_INTERVAL.begin(CALL)
    clock.pass_until_given_back(1)
    assert is_at(0.005)


def test_a_shorter_interval_is_not_raised():
    sys.setswitchinterval(0.000_010_5)
    SWITCH_INTERVAL.begin(CALL)
    assert microseconds() == 10


def test_a_long_call_does_not_keep_it_low(clock):
    SWITCH_INTERVAL.begin(CALL)
    clock.pass_until_given_back(LOW_SECONDS)
    SWITCH_INTERVAL.note_delay()
    assert is_at(0.005)
    SWITCH_INTERVAL.begin(OTHER_CALL)
    assert is_at(SHORT_SECONDS)
    SWITCH_INTERVAL.end(OTHER_CALL)
    clock.pass_until_given_back(0.01)
    assert is_at(0.005)


def test_calls_without_a_pause_get_a_gentler_interval(clock):
    SWITCH_INTERVAL.begin(CALL)
    clock.now += LOW_SECONDS * 0.9
    SWITCH_INTERVAL.begin(CALL)
    clock.now += LOW_SECONDS * 0.2
    block_until(lambda: is_at(STEADY_SECONDS))


def test_the_variable_turns_it_off(monkeypatch):
    monkeypatch.setenv(KEEP_VARIABLE, "1")
    SWITCH_INTERVAL.begin(CALL)
    assert is_at(0.005)


def test_nothing_changes_without_a_gil(monkeypatch):
    monkeypatch.setattr(sys, "_is_gil_enabled", lambda: False, raising=False)
    SWITCH_INTERVAL.begin(CALL)
    assert is_at(0.005)


def test_without_a_thread_to_give_it_back_it_is_not_borrowed(monkeypatch):
    def refuse(*_: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr("_thread.start_new_thread", refuse)
    SWITCH_INTERVAL.begin(CALL)
    assert is_at(0.005)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs forks")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_has_the_interval_of_the_application_and_can_borrow_it():
    SWITCH_INTERVAL.begin(CALL)
    if (child := os.fork()) == 0:
        was_given_back = is_at(0.005)
        SWITCH_INTERVAL.begin(OTHER_CALL)
        os._exit(not (was_given_back and is_at(SHORT_SECONDS)))
    assert os.waitpid(child, 0)[1] == 0


def test_a_bridge_borrows_it_for_a_call_and_again_for_the_way_back(clock):
    async def wait() -> tuple[bool, bool]:
        was_low = is_at(SHORT_SECONDS)
        clock.pass_until_given_back(LOW_SECONDS)
        return was_low, is_at(0.005)

    with background_loop() as bridge:
        assert bridge.call(wait) == (True, True)
        assert is_at(SHORT_SECONDS)


def test_a_source_that_waits_behind_a_bridge_does_not_keep_it_low(clock):
    def wait(_: int) -> bool:
        clock.pass_until_given_back(LOW_SECONDS / 10)
        return is_at(0.005)

    with background_loop() as bridge:
        assert list(bridge.iterate(Source.of(1).map(wait))) == [True]
