"""`SlowClocks`: remembers which members have had a slow clock, because their events look older than they are.

The readings of `Clocks` are not enough. They end with each run, as when a hub closes an idle space, and they agree
again as soon as an operator sets the wrong clock. A rule would then delete that member's newest events.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import NoReturn

import anyio
import msgspec

from calliope.errors import JournalClosedError, JournalError
from calliope.runtime.waking import Changes
from calliope.stores.replica_store import ReplicaStore
from crdts.registers import CLOCKS_APART_SECONDS
from replication.clocks import READINGS_MAX, Clocks, agree
from replication.keys.clock_evidence import count_votes

SLOW_CLOCKS = "slow_clocks"
"""The name of the fact with the `Slow` clocks, as JSON. A journal gets it with its first slow clock."""

Slow = dict[str, tuple[float, float | None]]
"""See `ClockReport.behind`."""

_logger = logging.getLogger("calliope.replication")


class SlowClocks:
    """Keeps the fact current.

    Args:
        store: the journal.
        clocks: has the readings of this run.
        facts: those of the journal at the start.
    """

    def __init__(self, store: ReplicaStore, clocks: Clocks, facts: Mapping[str, bytes]) -> None:
        self._store, self._clocks = store, clocks
        self._stored: Slow = {}
        with suppress(KeyError, ValueError):
            self._stored = msgspec.json.decode(facts[SLOW_CLOCKS], type=Slow)
        self._storing = anyio.Lock()
        self._differs = Changes()
        clocks.on_difference = self._differs.announce

    async def run(self) -> NoReturn:
        """Store each slow clock when it is found, until cancelled. No rule may run before this node stops."""
        while True:
            differs = self._differs.next()
            try:
                await self.current()
            except JournalClosedError:
                raise
            except JournalError as error:
                _logger.info("a slow clock was not stored; the next rule stores it: %s", error)
            await differs.wait()

    async def current(self) -> Slow:
        """Return the slow clocks, after storing what has changed."""
        async with self._storing:
            if (slow := self._with_readings()) != self._stored:
                await self._store.remember(SLOW_CLOCKS, msgspec.json.encode(slow))
                self._stored = slow
            return slow

    def _with_readings(self) -> Slow:
        slow, differences = dict(self._stored), self._clocks.differences()
        votes = count_votes(differences.values())
        for peer, ahead in differences.items():
            seconds, until = slow.get(peer, (0.0, 0.0))
            if agree(ahead) or ahead > 0:
                if until is None:  # the clock was set, so it has shown no later time than this
                    slow[peer] = seconds, self._clocks.now() - seconds + CLOCKS_APART_SECONDS
            # If most clocks differ, the one here is wrong. In a tie it is safe to blame the peer: that only keeps more.
            elif votes.with_us >= votes.against_us and (until is not None or not agree(seconds + ahead)):
                slow[peer] = -ahead, None
        return dict(list(slow.items())[-READINGS_MAX:])
