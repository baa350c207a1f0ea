"""The constants of the journal's lock keep their stated bounds. The tests with a server use shorter ones."""

import pytest

lock = pytest.importorskip("calliope.stores.postgres.writing.lock")

WAIT_SECONDS = lock.limits.LOCK_SECONDS / lock.LOOKS


def test_the_waiters_of_a_frozen_host_leave_the_queue_before_its_holder_is_ended():
    assert WAIT_SECONDS < lock.SILENT_SECONDS


def test_a_frozen_holder_is_ended_within_ten_seconds_and_before_a_waiter_gives_up():
    assert lock.SILENT_SECONDS + 2 * WAIT_SECONDS <= 10 < lock.limits.LOCK_SECONDS


@pytest.mark.parametrize("seconds", [lock.SILENT_SECONDS, lock.SLOW_SECONDS])
def test_a_look_can_read_each_declaration(seconds):
    assert seconds in range(1, 256)  # 0 is the queue's own lock
    assert "BETWEEN 0 AND 255" in lock._HOLDERS


def test_a_repeated_batch_gets_more_time():
    assert lock.SILENT_SECONDS < lock.SLOW_SECONDS


def test_workers_of_the_last_release_use_the_same_queue():
    assert lock._QUEUE_KEY == 0x43616C00
