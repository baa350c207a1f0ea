"""Logs the mistakes of peers at a limited rate: the same mistake of the same peer at most once a minute.

`printable` makes text from other machines safe for a terminal, and for a log in which each entry is one line.
"""

import logging
from collections.abc import Callable

from calliope.runtime.recent import Recent
from replication.errors import PLANNED_PAUSES

LENGTH_MAX = 1_000
"""Characters. Longer text is cut."""

MATTERS_MAX = 256
"""How many complaints to remember. The oldest is forgotten first."""

QUIET_SECONDS = 60.0

LINES_MAX = 60
"""How many lines to log within `QUIET_SECONDS` in total, because unknown peers can always cause new complaints."""


class Complaints:
    """Logs warnings about peers at a limited rate.

    Args:
        logger: receives the warnings.
        now: a monotonic clock.

    Attributes:
        count: how many complaints there were, logged or not.
    """

    def __init__(self, logger: logging.Logger, now: Callable[[], float]) -> None:
        self._logger = logger
        self._now = now
        self._last: Recent[tuple[str, str], tuple[float, int]] = Recent(MATTERS_MAX)
        self._lines_since = float("-inf")
        self._lines = 0
        self.count = 0

    def add(self, who: str, what: str) -> None:
        """Count a complaint about a peer, and log it unless the same one was logged recently."""
        self.count += 1
        matter = (who, what)
        logged_at, left_out = self._last.get(matter, (float("-inf"), 0))
        if self._now() - logged_at < QUIET_SECONDS:
            self._last[matter] = (logged_at, left_out + 1)
            return
        if not self._may_log():
            return
        self._last[matter] = (self._now(), 0)
        again = f" (and {left_out} times since this was last logged)" if left_out else ""
        self._logger.warning("peer %s: %s%s", printable(who), printable(what), again)

    def add_refusal(self, who: str, reason: str) -> None:
        """Add the reason for a refused connection. A hub's planned pause ends by itself, so it is only logged."""
        if any(words in reason for words in PLANNED_PAUSES):
            self._logger.info("peer %s: %s", printable(who), printable(reason))
        else:
            self.add(who, reason)

    def _may_log(self) -> bool:
        if self._now() - self._lines_since >= QUIET_SECONDS:
            self._lines_since, self._lines = self._now(), 0
        self._lines += 1
        return self._lines <= LINES_MAX


def printable(text: str, length: int = LENGTH_MAX) -> str:
    """Return a text in a form that cannot move the cursor of a terminal or begin a new line."""
    shown = text if len(text) <= length else f"{text[: length - 1]}…"
    return shown if shown.isprintable() else shown.encode("unicode_escape").decode()
