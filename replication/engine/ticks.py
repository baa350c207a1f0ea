"""`Ticks`: calls `tick` of the core when it is due, and skips gossip rounds while nothing happens."""

from collections.abc import Callable

import anyio
from msgspec.structs import replace

from calliope.stores.replica_store import ReplicaStore
from replication.core.effects import (
    Effects,
    Stable,
)
from replication.core.messages import Heartbeat
from replication.core.replica import ReplicaCore
from replication.engine.conversations import Conversations
from replication.engine.progress_log import ProgressLog

RESTING_ROUNDS = 19
"""How many gossip rounds a replica skips while it is alone and nothing happens."""

QUIET_ROUNDS = 3
"""How many it skips in a space whose connections are quiet and have nothing to exchange."""

HUB_ROUNDS = 16
"""How many more its hub skips, because it has hundreds of such spaces. Any input ends the rest."""


class Ticks:
    """Lets time pass for the core.

    Args:
        core, store, clock: as for `Engine`.
        conversations: has the connections.
        do: carries out the effects of a tick.
        is_level_with: see `Engine.is_level_with`.
        on_compactable: called when more of the log may be compacted.
    """

    def __init__(
        self,
        core: ReplicaCore,
        store: ReplicaStore,
        clock: Callable[[], float],
        conversations: Conversations,
        do: Callable[[Effects], None],
        is_level_with: Callable[[str], bool],
        on_compactable: Callable[[], None],
    ) -> None:
        self._core, self._store, self._clock = core, store, clock
        self._lines, self._outboxes = conversations.lines, conversations.outboxes
        self._do, self._is_level_with, self._on_compactable = do, is_level_with, on_compactable
        self._ticks_at = float("-inf")
        self._has_had_input = False
        self._has_to_tick_sooner = anyio.Event()

    def note_input(self) -> None:
        """Note that the core has had an input. That ends a rest."""
        self._has_had_input = True
        self.check_next()

    def check_next(self) -> None:
        """Tick sooner than planned if the core needs that."""
        if self._core.next_tick < self._ticks_at:
            self._has_to_tick_sooner.set()

    async def run(self) -> None:
        """Tick until cancelled."""
        progress_log = ProgressLog()
        skipped, compactable, is_quiet = 0, 0, False
        while True:
            late_seconds = await self._wait_for_tick(skipped, is_quiet=is_quiet)
            self._core.compacted(self._store.floor)
            self._lines.tick()
            effects = self._core.tick(self._clock(), late_seconds)
            if is_quiet := self._is_quiet(effects):
                # With many members and logs, the stable version waits for a number of rounds. They must not be rare.
                rests_longer = self._is_hub and not self._core.compares_rarely
                skipped = QUIET_ROUNDS + (HUB_ROUNDS if rests_longer else 0)
            else:
                skipped = 0 if self._has_had_input else self._rounds_to_skip(effects)
            if self._has_had_input or self._core.compactable_through != compactable:
                compactable = self._core.compactable_through
                self._on_compactable()  # while a member is absent, the stable version does not grow
            self._do(effects)
            self._has_had_input = False
            progress_log.note(self._core.snapshot_progress, self._clock())
            progress_log.note_slow(self._core.transfers.slow, self._clock())

    async def _wait_for_tick(self, skipped: int, *, is_quiet: bool) -> float:
        """Wait for the next tick, and return how late it is. Any input ends a rest: see `check_next`."""
        settings, earliest = self._core.settings, self._clock()
        while True:
            self._ticks_at = self._core.next_tick + skipped * settings.gossip_interval_seconds
            due_at = max(self._ticks_at, earliest)
            if is_quiet and self._is_hub:
                # All quiet spaces use one grid of times, so that the process wakes once for many of them.
                due_at += -due_at % settings.gossip_interval_seconds
            # With one peer nothing can be due sooner, and a timeout costs more than a sleep.
            if settings.ordered and not skipped and (len(self._outboxes) < 2 or self._is_hub):
                await anyio.sleep(max(0.0, due_at - self._clock()))
                break
            self._has_to_tick_sooner = anyio.Event()
            with anyio.move_on_after(due_at - self._clock()) as waiting:
                await self._has_to_tick_sooner.wait()
            if waiting.cancelled_caught:
                break
            skipped, earliest = 0, self._clock()
            if is_quiet:  # a round in the middle of an exchange would need another one after it
                earliest += settings.gossip_interval_seconds
        return max(0.0, self._clock() - due_at)

    @property
    def _is_hub(self) -> bool:
        return self._core.hub == self._core.replica_id

    def _is_quiet(self, effects: Effects) -> bool:
        """Return whether a round has left nothing to do in a space. There, the transport finds dead links."""
        core, settings, peers = self._core, self._core.settings, self._outboxes
        if not core.hub or not 0 < len(self._lines.quiet) == len(peers) <= settings.fanout:
            return False
        if not self._is_hub and peers.keys() != {core.hub}:
            return False
        if self._is_hub:  # this round has also told the devices what is stable
            effects = replace(effects, announce=[each for each in effects.announce if type(each) is not Stable])
        if not _are_heartbeats(effects) or not all(map(self._is_level_with, peers)):
            return False
        # The round has just counted all connected members as heard. Any other living one is falling silent.
        interval = settings.gossip_interval_seconds
        living = core.ages_of_living(self._clock())
        is_in_time = (QUIET_ROUNDS + 3) * interval <= settings.suspect_after_seconds
        return is_in_time and all(age < settings.suspect_after_seconds / 8 for age in living.values())

    def _rounds_to_skip(self, effects: Effects) -> int:
        """Return how many rounds can be left out after a round with these effects, which followed no input."""
        if not _are_heartbeats(effects):
            return 0
        living = self._core.ages_of_living(self._clock())
        if not self._outboxes:  # no peer to gossip with; only the state of a living member changes with time
            return 0 if living else RESTING_ROUNDS
        # As in a large cluster, each peer hears of us within a third of the time after which it would suspect us.
        # That leaves too little time for news that passes several replicas, and for links that take turns.
        settings = self._core.settings
        pause, limit = 2 * settings.gossip_interval_seconds, settings.suspect_after_seconds
        if (
            not settings.ordered
            or 3 * pause > limit
            or len(effects.send) + len(self._lines.quiet) < len(self._outboxes)
        ):
            return 0
        # Rounds are on time again before a silent member is to be suspected.
        return int(all(each in self._outboxes and age < limit / 2 for each, age in living.items()))


def _are_heartbeats(effects: Effects) -> bool:
    return effects == Effects(send=[each for each in effects.send if type(each.message) is Heartbeat])
