"""`SWITCH_INTERVAL`: lowers Python's switch interval for a moment, while calls wait in a busy process.

The interval belongs to the whole process, so it is only borrowed. A short-lived thread gives it back. A timer of the
event loop could not, because the application may stop or block its loop at any time.

No lock is waited for: a signal handler or the garbage collector can begin a call in the middle of any method.

Invariant: the interval is low only while `_borrowed` is held, and only near the beginning or the end of a call.
Invariant: the interval is never raised above the application's, and a value that it sets meanwhile stays.
"""

import os
import sys
import time
from math import inf

from calliope.runtime.hurry import system

KEEP_VARIABLE = "CALLIOPE_KEEP_SWITCH_INTERVAL"
"""If this environment variable is set to anything but 0, the interval is never changed."""

SHORT_SECONDS = 0.000_047
"""The interval for calls that come now and then. The odd value tells it from one of the application."""

STEADY_SECONDS = 0.000_497
"""The interval for calls that come without a pause. With the short one, several busy threads lose half their speed."""

LOW_SECONDS = 0.1
"""How long one call can keep the interval low. A longer call waits for a lock or a server, or is background work."""

LINGER_SECONDS = 0.002
"""How long the interval stays low after a call. The event loop needs the GIL too, on its way to the next call."""

PAUSE_SECONDS = 0.01
"""Calls are steady if they have left no pause of this length for `LOW_SECONDS`."""

BUSY_SHARE = 0.4
"""A process or a thread is busy if it uses this much of a core. On a crowded machine it never gets a whole one."""


class SwitchInterval:
    """Knows the calls that wait for a thread, in all event loops. Any thread may use it."""

    def __init__(self) -> None:
        self._usual = sys.getswitchinterval()
        self._reset()

    def _reset(self) -> None:
        self._calls: dict[int, float] = {}  # when each began, by the id of its owner
        self._borrowed = system.unpatched("_thread", "allocate_lock")()
        self._last = self._steady_since = -inf
        self._cpu = system.CpuShare()

    def begin(self, call: object) -> None:
        """Note that a call begins to wait."""
        self.touch()
        self._calls[id(call)] = self._last

    def end(self, call: object) -> None:
        """Note that a call has ended."""
        self._calls.pop(id(call), None)
        self._last = time.monotonic()

    def touch(self) -> None:
        """Lower the interval for a moment, if the process has been busy since the last call."""
        now = time.monotonic()
        pause, self._last = now - self._last, now
        if pause < LINGER_SECONDS:  # the process was busy with that call
            return
        if pause >= PAUSE_SECONDS and not self._is_awaited(now):
            self._steady_since = now
        if self._cpu.restart()[0] >= BUSY_SHARE:
            self._lower(now)

    def note_delay(self) -> None:
        """Lower the interval, because a call takes long while the process is busy; unless the call is old."""
        if self._is_awaited(now := time.monotonic()):
            self._lower(now)

    def after_fork(self) -> None:
        """Give the interval back in a child, which has neither the calls nor the thread."""
        if self._borrowed.locked():
            self._restore()
        self._reset()

    def _is_awaited(self, now: float) -> bool:
        return now - max(self._calls.copy().values(), default=-inf) < LOW_SECONDS

    def _lower(self, now: float) -> None:
        if self._borrowed.locked() or os.environ.get(KEEP_VARIABLE, "0") not in ("", "0"):
            return
        if not system.threads_compete() or not self._borrowed.acquire(blocking=False):
            return
        # An application that changes the interval for a while can have saved ours, and put it back later.
        if not _is_ours():
            self._usual = sys.getswitchinterval()
        if self._usual <= (wanted := self._wanted(now)):
            self._borrowed.release()
            return
        _set(wanted)
        try:  # `Thread.start` would wait for the new thread, and so give the GIL away
            system.unpatched("_thread", "start_new_thread")(self._give_back, ())
        except RuntimeError:  # the system has no thread to spare, or Python ends; the calls are only slower
            self._restore()
            self._borrowed.release()

    def _wanted(self, now: float) -> float:
        return SHORT_SECONDS if now - self._steady_since < LOW_SECONDS else STEADY_SECONDS

    def _give_back(self) -> None:
        sleep = system.unpatched("time", "sleep")
        try:
            # `abs`, because the last call may have been in a test that had moved the clock.
            while abs((now := time.monotonic()) - self._last) < LINGER_SECONDS or self._is_awaited(now):
                if not _is_ours() or self._usual <= (wanted := self._wanted(now)):
                    break
                if not _is_at(wanted):
                    _set(wanted)
                sleep(LINGER_SECONDS if wanted == SHORT_SECONDS else PAUSE_SECONDS)
        finally:
            self._restore()
            self._borrowed.release()

    def _restore(self) -> None:
        if _is_ours():
            _set(self._usual)


def _is_ours() -> bool:
    return _is_at(SHORT_SECONDS) or _is_at(STEADY_SECONDS)


def _is_at(seconds: float) -> bool:
    return abs(sys.getswitchinterval() - seconds) < 1.5e-6  # see `_set`


def _set(seconds: float) -> None:
    sys.setswitchinterval(seconds + 5e-7)  # Python rounds down to microseconds, so 0.003 could become 0.002999


SWITCH_INTERVAL = SwitchInterval()

if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=SWITCH_INTERVAL.after_fork)
