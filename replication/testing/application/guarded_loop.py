"""`GuardedLoop`: the loop of one story. It ends the story at the first failure, also if the application goes on.

An application can catch any error, and ignore a cancellation. So a failure is not raised in its tasks. The loop
notes it, and stops before its next turn. A story can hang in four ways:

* It waits for something that never comes. Virtual time then reaches the deadline of the step.
* It polls without a pause. Such turns cost virtual time, so it reaches the deadline too.
* It writes without a pause. `endless.py` ends that.
* It blocks the thread. Only a signal in real time can end that.
"""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from math import inf
from typing import Any, NoReturn

from replication.testing.application.replacements import Replacements
from replication.testing.application.wall_clocks import WallClockLoop

STEP_SECONDS_MAX = 120
"""How much virtual time a step may take."""

BLOCKED_SECONDS_MAX = 15
"""For how many real seconds one turn of the loop may block. It is interrupted after once to twice that time."""

FREE_TURNS = 2_000
"""How many turns can follow each other without a pause, before each costs `BUSY_TURN_SECONDS`."""

BUSY_TURN_SECONDS = 0.001


class StoryEnded(BaseException):
    """Leaves the loop, or a call that blocks it. An application's `except Exception` does not catch it."""


class GuardedLoop(WallClockLoop):
    """A virtual loop that raises `StoryEnded` after a failure.

    Attributes:
        failure: the first failure, or None.
        has_blocked: whether a call blocked the thread. Repeating such a story is very slow.
    """

    def __init__(self) -> None:
        super().__init__()
        self.failure: BaseException | None = None
        self.has_blocked = False
        self._is_ending = False
        self._activity, self._deadline = "", inf
        self._busy_turns = 0
        self._has_turned = True

    def expect(self, activity: str) -> None:
        """Give an activity `STEP_SECONDS_MAX` from now on. The text names it in the failure."""
        self._activity, self._deadline, self._busy_turns = activity, self.now + STEP_SECONDS_MAX, 0

    def note_progress(self) -> None:
        """Note that the turns so far were work, and no polling."""
        if not self._is_ending:  # then only the deadline ends a task that keeps writing
            self._busy_turns = 0

    def fail(self, error: BaseException) -> None:
        """End the story before the next turn. Only the first failure counts, and none after `begin_cleanup`."""
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        if self.failure is None and not self._is_ending:
            self.failure = error

    def begin_cleanup(self) -> None:
        """Let the loop run again despite a failure, for one more step."""
        self._is_ending = True
        self.expect("the cleanup")

    def begin_turn(self, idle_seconds: float | None) -> None:
        """Advance the time, unless the story has failed or hangs."""
        self._has_turned = True
        if self.failure is not None and not self._is_ending:
            raise StoryEnded
        self._busy_turns = self._busy_turns + 1 if idle_seconds == 0 else 0
        if self._busy_turns > FREE_TURNS:
            idle_seconds = BUSY_TURN_SECONDS
        if idle_seconds is None or self.now + idle_seconds > self._deadline:
            self._end_with(
                f"{self._activity} has not ended after {STEP_SECONDS_MAX} virtual seconds. It may wait for a lock, for"
                " a node that it cannot reach, or for a real thread, process or socket, which virtual time does not"
                " wait for"
            )
        super().begin_turn(idle_seconds)

    @contextmanager
    def watching_for_blocks(self) -> Iterator[None]:
        """Interrupt a call that blocks the thread, if the alarm signal is free. It is not on Windows."""
        with ExitStack() as stack:
            if sys.platform != "win32":
                is_main = threading.current_thread() is threading.main_thread()
                if is_main and signal.getsignal(signal.SIGALRM) == signal.SIG_DFL:
                    signal.signal(signal.SIGALRM, self._on_alarm)
                    earlier = signal.setitimer(signal.ITIMER_REAL, BLOCKED_SECONDS_MAX, BLOCKED_SECONDS_MAX)
                    # These run in reverse: our timer stops before its handler goes.
                    stack.callback(signal.setitimer, signal.ITIMER_REAL, *earlier)
                    stack.callback(signal.signal, signal.SIGALRM, signal.SIG_DFL)
                    stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
            yield

    def _on_alarm(self, *_: object) -> None:
        has_turned, self._has_turned = self._has_turned, False
        if not has_turned and sys.gettrace() is None:  # a debugger may have stopped the program
            self.has_blocked = True
            self._end_with(
                f"{self._activity} has blocked the event loop for {BLOCKED_SECONDS_MAX} real seconds. In a story,"
                " the functions of worker threads run in the loop too, so they cannot wait for a task"
            )

    def _end_with(self, message: str) -> NoReturn:
        self.fail(AssertionError(message))
        raise StoryEnded


def _refuse_socket(loop: GuardedLoop, address: object) -> NoReturn:
    error = AssertionError(
        f"the application uses a real socket, for {address!r:.100}; give it a fake of that service instead"
    )
    loop.fail(error)
    raise error


def _refuse_method(loop: GuardedLoop, _socket: object, *arguments: Any) -> NoReturn:
    _refuse_socket(loop, arguments[-1])


SOCKETS: Replacements = {
    "socket.getaddrinfo": lambda loop, host, port, *_, **__: _refuse_socket(loop, (host, port)),
    "socket.socket.connect": _refuse_method,
    "socket.socket.connect_ex": _refuse_method,
    "socket.socket.sendto": _refuse_method,
    "socket.socket.listen": lambda loop, socket, *_: _refuse_socket(loop, socket.getsockname()),
}
"""Refuses the calls with which the use of a socket begins."""
