"""`RemovalCount`: tells caches when a stream may have been deleted.

An expected version does not reveal that a stream was deleted and has reached the same version again.
"""

import math

import anyio

from calliope.events.bookmark import Bookmark, stamp_of
from calliope.flow.clock import LOOP_CLOCK
from calliope.retention.ledger import LEDGER_ID
from calliope.retention.stream_ends import last_record, version_of
from calliope.stores.protocol import EventStore

LOOK_SECONDS = 1.0
"""How long a removal by another process can stay unnoticed."""


class RemovalCount:
    """Counts the changes of a journal's ledger.

    Attributes:
        known: the count as it was last read.
    """

    def __init__(self, store: EventStore) -> None:
        self.known = 0
        self._store = store
        self._valid_until = -math.inf
        self._expirations = 0
        self._last, self._last_at = Bookmark(0), (0, 0)
        self._reading = anyio.Lock(fast_acquire=True)

    async def current(self) -> int:
        """Return the count; read it at most once in `LOOK_SECONDS`."""
        now = LOOP_CLOCK.now()
        if now >= self._valid_until:
            async with self._reading:
                if now >= self._valid_until:
                    expirations, began = self._expirations, LOOP_CLOCK.now()
                    self.known = await version_of(self._store, LEDGER_ID)
                    if expirations == self._expirations:
                        self._valid_until = began + LOOK_SECONDS
        return self.known

    async def last(self) -> Bookmark:
        """Return the bookmark of the last counted change; its number is 0 if there is none."""
        if (at := (await self.current(), len(self._store.tail.setbacks))) != self._last_at:
            found = await last_record(self._store, LEDGER_ID)
            self._last = Bookmark(0) if found is None else Bookmark(found.position, stamp=stamp_of(found))
            self._last_at = at
        return self._last

    def expire(self) -> None:
        """Read the count again at the next call, because this process has removed something."""
        self._expirations += 1
        self._valid_until = -math.inf
