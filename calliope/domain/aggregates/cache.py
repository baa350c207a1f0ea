"""`AggregateCache`: keeps aggregates in memory. One task at a time uses each; the least recently used are dropped."""

from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import anyio

from calliope.domain.aggregates.aggregate import Aggregate
from calliope.domain.errors import StateChangedError
from calliope.flow.clock import Clock

PAUSE_SECONDS_MIN = 1.0
"""The shortest pause of `forget_idle`."""


class _Kept[State, Event]:
    """An aggregate with its lock and the number of tasks that use it or wait for it."""

    __slots__ = ("aggregate", "generation", "lock", "used_at", "users")

    def __init__(self, aggregate: Aggregate[State, Event], generation: object) -> None:
        self.aggregate = aggregate
        self.generation = generation
        self.lock = anyio.Lock(fast_acquire=True)
        self.users = 0
        self.used_at = 0.0


class AggregateCache[State, Event]:
    """Lends aggregates, each to one task at a time, in the order in which the tasks asked.

    Invariant: an aggregate that a task uses or waits for is never dropped, so each stream has only one.

    Args:
        new: creates the aggregate of a stream, without loading it.
        aggregates_max: the maximum number of unused aggregates.
        idle_seconds: how long an unused aggregate is kept. This is checked at every use of the cache and by
            `forget_idle`.
        clock: returns the time.
        generation: returns a value; when it changes, aggregates in memory are outdated.
        refresh: does what `generation` would otherwise have to wait for.
    """

    def __init__(
        self,
        new: Callable[[str], Aggregate[State, Event]],
        aggregates_max: int,
        idle_seconds: float,
        clock: Clock,
        generation: Callable[[], object] = int,
        refresh: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._refresh = refresh
        self._generation = generation
        self._new = new
        self._aggregates_max = aggregates_max
        self._idle_seconds = idle_seconds
        self._clock = clock
        self._in_use: dict[str, _Kept[State, Event]] = {}
        self._idle: OrderedDict[str, _Kept[State, Event]] = OrderedDict()  # the least recently used first

    def __len__(self) -> int:
        return len(self._in_use) + len(self._idle)

    def is_lent(self, stream_id: str) -> bool:
        """Return whether a task has the aggregate of a stream, or waits for it."""
        return stream_id in self._in_use

    @asynccontextmanager
    async def lent(self, stream_id: str) -> AsyncIterator[Aggregate[State, Event]]:
        """Lend the aggregate of a stream to the block. Wait while another task has it."""
        if self._refresh is not None:
            await self._refresh()
        kept = self._in_use.get(stream_id) or self._taken_from_idle(stream_id)
        kept.users += 1
        try:
            async with kept.lock:
                if self._refresh is not None:  # again, because the wait for the lock may have been long
                    await self._refresh()
                if kept.generation != (generation := self._generation()):
                    kept.aggregate, kept.generation = self._new(stream_id), generation
                try:
                    yield kept.aggregate
                except StateChangedError:  # the state no longer results from the events, so the next task loads it anew
                    kept.aggregate = self._new(stream_id)
                    raise
        finally:
            kept.users -= 1
            if kept.users == 0:
                self._put_back(stream_id)

    async def forget_idle(self) -> None:
        """Drop aggregates that are unused for too long, even if nothing uses the cache. Run until cancelled."""
        while True:
            await self._clock.sleep(max(self._next_idle_seconds(), PAUSE_SECONDS_MIN))
            self._forget_superfluous(self._clock.now())

    def _next_idle_seconds(self) -> float:
        """Return the time until an aggregate may have to be dropped. Those that become idle later have longer."""
        if not self._idle:
            return self._idle_seconds
        return next(iter(self._idle.values())).used_at + self._idle_seconds - self._clock.now()

    def _taken_from_idle(self, stream_id: str) -> _Kept[State, Event]:
        self._forget_superfluous(self._clock.now())
        kept = self._idle.pop(stream_id, None) or _Kept(self._new(stream_id), self._generation())
        self._in_use[stream_id] = kept
        return kept

    def _put_back(self, stream_id: str) -> None:
        kept = self._idle[stream_id] = self._in_use.pop(stream_id)
        kept.used_at = self._clock.now()
        self._forget_superfluous(kept.used_at)

    def _forget_superfluous(self, now: float) -> None:
        idle_since = now - self._idle_seconds
        while self._idle and (
            len(self._idle) > self._aggregates_max or next(iter(self._idle.values())).used_at <= idle_since
        ):
            self._idle.popitem(last=False)
