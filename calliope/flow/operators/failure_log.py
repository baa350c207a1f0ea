"""`FailureLog`: what the log says about retries. Each failure gets a line at `INFO`; only a stall gets a warning.

Occasional failures are what a retry is for, and a long run collects any number of them. So a warning needs many
failures in a row that bring the stream no further, as after a typo or during a long outage.
"""

import logging
from collections.abc import Sequence
from typing import Any, NamedTuple

from calliope.flow.clock import Clock
from calliope.flow.errors import StreamTimeoutError

FIRST_WARNING_FAILURES = 8
"""After how many failures without progress the first warning comes. Each further one takes twice as many."""

HEALTHY_SECONDS = 60.0
"""An attempt that has waited this long for an element has worked: servers drop idle connections."""

_MISTAKES = (ArithmeticError, AssertionError, AttributeError, LookupError, NameError, TypeError, ValueError)
"""The errors of a typo or a bad element. Others, such as those of a rate limit, can recur while a run advances."""

_log = logging.getLogger("calliope.flow")


class _Reach(NamedTuple):
    """How far an attempt got: how many elements it emitted, and the last of them."""

    element_count: int = 0
    last: Any = None

    def repeats(self, other: _Reach, error: Exception) -> bool:
        """Return whether both ended at the same element, this one with that error. If in doubt, they did not."""
        if self.element_count != other.element_count:
            return False
        # A stage that saves its elements emits None for each, or an object without equality. That tells no position.
        kind: Any = type(self.last)
        if self.last is None or (kind.__eq__ is object.__eq__ and self.last is not other.last):
            return isinstance(error, _MISTAKES)
        try:
            return bool(self.last == other.last)
        except Exception:  # as for an array of numpy
            return isinstance(error, _MISTAKES)


class FailureLog:
    """Follows the attempts of one run of `retry`, or of one call in `map_async`. The first attempt begins now."""

    def __init__(self, attempts: int, clock: Clock) -> None:
        self._attempts, self._clock = attempts, clock
        self._waiting_since = clock.now()
        self._reach = self._earlier_reach = _Reach()
        self._stalled_count = 0

    def begin_attempt(self) -> None:
        """Note that the pause is over."""
        self._waiting_since = self._clock.now()

    def note_elements(self, chunk: Sequence[Any]) -> None:
        """Note that the attempt has emitted some elements."""
        if chunk:
            self._reach = _Reach(self._reach.element_count + len(chunk), chunk[-1])
            self._waiting_since = self._clock.now()

    def note_failure(self, number: int, error: Exception) -> None:
        """Log that the attempt with this number has failed, and that another follows."""
        self._stalled_count = 0 if self._has_worked(error) else self._stalled_count + 1
        if self._reach.element_count:
            self._earlier_reach, self._reach = self._reach, _Reach()

        count, kind = self._stalled_count, type(error).__name__
        if count >= FIRST_WARNING_FAILURES and count.bit_count() == 1:
            message = "a pipeline has failed %d times in a row without progress; retrying (attempt %d of %d): %s: %s"
            _log.warning(message, count, number + 1, self._attempts, kind, error, exc_info=error)
        elif _log.isEnabledFor(logging.INFO):  # with a text, because a handler that keeps the error keeps its frames
            _log.info("attempt %d of %d has failed; retrying: %s: %s", number, self._attempts, kind, str(error))

    def _has_worked(self, error: Exception) -> bool:
        # `timeout` before `retry` is how a program renews a feed that may just be quiet.
        if isinstance(error, StreamTimeoutError) or self._clock.now() - self._waiting_since >= HEALTHY_SECONDS:
            return True
        # A source that starts from its beginning emits the same elements each time, up to the bad one.
        return self._reach.element_count > 0 and not self._reach.repeats(self._earlier_reach, error)
