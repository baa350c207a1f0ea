"""`Attempts`: keeps a skip and an attempt at a parked event apart, in whichever processes they run.

An attempt may take effect, and a skip promises that none will. So both take a `Turn` for that event, which workers
share. A worker holds it during each attempt, and until it has recorded a success, but not while it pauses. A skip thus
comes before an attempt, which is then left out, or after it. The turn of a killed worker ends by itself. An event in
the follower's log could not do that, and workers of 0.14.0 could not read it.

A rebuild holds the turn from the parked event until its switch, because only then does its copy of the view count.

Invariant: a skip is recorded only while no living worker is in an attempt, and no attempt begins after it.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Protocol

import anyio
from anyio.abc import TaskGroup, TaskStatus

from calliope.domain.reacting.leader_election import Turn, queued
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.stop import Stop
from calliope.flow.clock import LOOP_CLOCK
from calliope.journal import Journal
from calliope.runtime.background_tasks import single_error
from calliope.runtime.waking import first_of


class Decisions(Protocol):
    """What attempts need of a `FollowerLog`."""

    title: str
    follower: str
    skipped: set[int]

    async def load(self) -> None:
        """Read the latest decisions."""

    def next_change(self) -> Callable[[], Awaitable[None]]:
        """Return a function that waits for a further one."""


class Attempts:
    """The attempts of one worker at one parked event. Use `FollowerLog.attempts` to get them."""

    def __init__(self, journal: Journal, log: Decisions, position: int, outages: Outages, tasks: TaskGroup) -> None:
        self._journal, self._log, self._position, self._outages, self._tasks = journal, log, position, outages, tasks
        self._name = _turn_name(log, position)
        self._held: tuple[Turn, anyio.Event] | None = None  # the turn, and the event that ends it

    async def begin(self, stop: Stop) -> bool:
        """Keep skips away until the next pause. Return False if the event was skipped, or if a stop is requested."""
        await stop.unless_requested(partial(self._outages.through, self._take_turn, ends_outage=False))
        return not stop.requested and self._position not in self._log.skipped

    async def check(self) -> None:
        """Raise `TurnLostError` if this worker has stood still for so long that a skip took it for dead."""
        if self._held is not None:
            await self._held[0].check()

    async def pause(self, wait: Callable[[], Awaitable[object]]) -> None:
        """Wait after a failed attempt. The event can be skipped meanwhile, which ends the wait."""
        self.end()
        await first_of(wait, partial(self._outages.through, self._wait_for_skip, ends_outage=False))

    def end(self) -> None:
        """Allow skips again."""
        if self._held is not None:
            self._held[1].set()
            self._held = None

    async def _take_turn(self) -> None:
        if self._held is None:
            await self._tasks.start(self._hold)
        await self._log.load()

    async def _hold(self, task_status: TaskStatus[None]) -> None:
        # Not the follower's clock, which a test may stop: other processes must see that this one lives.
        async with queued(self._journal, self._name, LOOP_CLOCK, shares=True) as turn:
            await turn.come()
            self._held = turn, (ended := anyio.Event())
            task_status.started()
            await ended.wait()

    async def _wait_for_skip(self) -> None:
        while self._position not in self._log.skipped:
            await self._log.next_change()()


@asynccontextmanager
async def attempts_at(journal: Journal, log: Decisions, position: int, outages: Outages) -> AsyncIterator[Attempts]:
    """Provide the attempts at a parked event. Record a success before the block ends."""
    with single_error():
        async with anyio.create_task_group() as tasks:
            yield (attempts := Attempts(journal, log, position, outages, tasks))
            attempts.end()


@asynccontextmanager
async def between_attempts(journal: Journal, log: Decisions, position: int) -> AsyncIterator[None]:
    """Wait for the end of a short attempt at a parked event, and let no further one begin while the block runs.

    Raises:
        ValueError: an attempt goes on.
    """
    async with queued(journal, _turn_name(log, position), LOOP_CLOCK) as turn:
        if not await turn.come(turn.has_living_rival):
            raise ValueError(
                f"{log.title} is trying the event at position {position} again; nothing was skipped. Skip it if"
                " that attempt or rebuild fails. If it hangs, stop its program first"
            )
        yield


def _turn_name(log: Decisions, position: int) -> str:
    return f"attempt at {position} of {log.follower}"
