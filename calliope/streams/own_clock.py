"""`OwnClock`: warns of a clock that can hide a restore.

Views, feeds and conditions know their last event by a checksum that includes its time. A clock that follows the
system's time never gives a new event the time of a lost one. Any other clock may.
"""

import logging
import os
from contextlib import suppress

from calliope.errors import CalliopeError
from calliope.runtime.instants import MicrosecondClock, system_clock
from calliope.stores.opening import OpenStore, is_there
from calliope.stores.protocol import EventStore

APART_MICROSECONDS = 20_000
"""How far from the system's time a clock may be, and still count as following it. Windows ticks every 16 ms."""

_MAY_REPEAT = (
    "the clock of %s does not follow the system's time. If it repeats its times after a restore, views, feeds and"
    " conditions may not notice the restore. After each one, rebuild the views, and let the others read again"
)

_logger = logging.getLogger(__name__)


class OwnClock:
    """Returns the times of a user's clock. It warns once, unless the journal is new and so cannot have lost events.

    Args:
        clock: the user's clock.
        location: names the journal.
    """

    def __init__(self, clock: MicrosecondClock, location: str) -> None:
        self._clock, self._location = clock, location
        self._store: EventStore | None = None  # until the warning
        self._is_new = False

    async def open(self, url: str | os.PathLike[str], open_store: OpenStore) -> EventStore:
        """Open the journal's store, and note whether that creates it."""
        with suppress(CalliopeError, OSError):  # the opening reports it
            self._is_new = url == "memory://" or not await is_there(url)
        self._store = await open_store()
        return self._store

    def __call__(self) -> int:
        """Return the time."""
        before, now = system_clock() - APART_MICROSECONDS, self._clock()
        may_have_lost = self._store is not None and (not self._is_new or self._store.tail.setbacks)
        if may_have_lost and type(now) is int and not before <= now <= system_clock() + APART_MICROSECONDS:
            self._store = None
            _logger.warning(_MAY_REPEAT, self._location)
        return now
