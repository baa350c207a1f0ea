"""`OwnClock`: warns of a clock that can hide a restore.

Views, feeds and conditions know their last event by a checksum that includes its time. A clock that follows the
system's time never gives a new event the time of a lost one. Any other clock may.
"""

import logging
from collections.abc import Callable

from calliope.runtime.instants import MicrosecondClock, system_clock
from calliope.stores.protocol import EventStore

APART_MICROSECONDS = 60_000_000
"""How far from the system's time a clock may be, and still count as following it."""

_MAY_REPEAT = (
    "%s has events, and its clock is more than a minute from the system's time. If such a clock repeats its times after"
    " a restore, views and feeds may not notice the restore: rebuild or reload them after each one"
)

_logger = logging.getLogger(__name__)


class OwnClock:
    """Returns the times of a user's clock. It checks the first one: another call would move a clock that counts.

    Args:
        clock: the user's clock.
        location: names the journal.
        store: returns its store, or None if it is not open.
    """

    def __init__(self, clock: MicrosecondClock, location: str, store: Callable[[], EventStore | None]) -> None:
        self._clock, self._location, self._store = clock, location, store
        self._is_checked = False

    def __call__(self) -> int:
        """Return the time."""
        now = self._clock()
        if not self._is_checked and type(now) is int and (store := self._store()) is not None:
            self._is_checked = True
            if store.tail.position and abs(now - system_clock()) > APART_MICROSECONDS:
                _logger.warning(_MAY_REPEAT, self._location)
        return now
