"""`Agenda`: keeps keys with their due times in memory, and waits for the next one.

It needs two clocks. Due times outlive processes and machines, so the *wall clock* decides whether a time has come. But
the wall clock can be changed in both directions, so it cannot measure pauses: the *monotonic* clock does, and after
each pause the wall clock is checked again.

Invariant: a key is returned only when the wall clock shows its time or a later one. If the clock is set back, the key
    waits longer; if it is set forward, that is noticed within `LOOK_AGAIN_SECONDS`.
Invariant: memory depends on the current number of keys, not on how many there ever were.
"""

from collections.abc import Hashable
from heapq import heapify, heappop, heappush
from itertools import count

import anyio

from calliope.flow.clock import Clock, check_clock
from calliope.runtime.instants import MicrosecondClock
from calliope.runtime.waking import Signal

LOOK_AGAIN_SECONDS = 10.0
"""The longest pause before the wall clock is checked again, because it may have been set or the machine suspended."""

EARLY_PAUSE_SECONDS = 0.001
"""The pause if the clock said that a key is due and the wall clock does not show it yet. It doubles each time."""

_FORGOTTEN_MAX = 64


class Agenda[K: Hashable]:
    """Returns keys when they are due. One task waits; any number of tasks add and remove keys.

    Args:
        wall_clock: returns microseconds since 1970 UTC.
        clock: measures the pauses.
    """

    def __init__(self, wall_clock: MicrosecondClock, clock: Clock) -> None:
        check_clock(clock)
        self._now = wall_clock
        self._clock = clock
        self._entries: dict[K, tuple[int, int]] = {}
        self._heap: list[tuple[int, int, K]] = []
        self._tickets = count()
        self._earlier = Signal()

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def put(self, key: K, due: int) -> None:
        """Schedule a key for a time, in microseconds since 1970 UTC. This replaces an earlier time of the key."""
        ticket = next(self._tickets)
        self._entries[key] = (due, ticket)
        heappush(self._heap, (due, ticket, key))
        if self._heap[0][1] == ticket:
            self._earlier.set()

    def discard(self, key: K) -> None:
        """Remove a key, if it exists."""
        self._entries.pop(key, None)
        if len(self._heap) > 2 * len(self._entries) + _FORGOTTEN_MAX:
            self._heap = [(due, ticket, key) for key, (due, ticket) in self._entries.items()]
            heapify(self._heap)

    async def next_due(self, limit: int) -> list[K]:
        """Wait until a key is due. Remove and return at most `limit` due keys, earliest first.

        Cancellation removes no key.
        """
        too_early = 0
        while not (keys := self._taken(limit)):
            # A wall clock may stand still or go slowly, as in tests. Without growing pauses this loop would then spin.
            shortest = EARLY_PAUSE_SECONDS * 2 ** (too_early - 1) if too_early else 0
            too_early = too_early + 1 if await self._wait(min(shortest, LOOK_AGAIN_SECONDS)) else 0
        return keys

    def _taken(self, limit: int) -> list[K]:
        keys: list[K] = []
        now = self._now()
        while self._heap and self._heap[0][0] <= now and len(keys) < limit:
            due, ticket, key = heappop(self._heap)
            if self._entries.get(key) == (due, ticket):
                del self._entries[key]
                keys.append(key)
        return keys

    async def _wait(self, shortest_seconds: float) -> bool:
        """Pause; return whether the first key should be due now."""
        if not self._heap:
            await self._earlier.wait()
            return False
        left = (self._heap[0][0] - self._now()) / 1_000_000
        seconds = min(max(left, shortest_seconds), LOOK_AGAIN_SECONDS)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._stop_when_earlier, tasks.cancel_scope)
            await self._clock.sleep(seconds)
            tasks.cancel_scope.cancel()
            return left <= seconds
        return False  # an earlier key was added

    async def _stop_when_earlier(self, waiting: anyio.CancelScope) -> None:
        await self._earlier.wait()
        waiting.cancel()
