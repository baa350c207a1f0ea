"""`Progress`: how far a projection has come. Tasks can wait until it reaches a position.

Invariant: while a view is in use, the reached position never decreases.
Invariant: no task polls; each update wakes the tasks whose position was reached.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum

import anyio

from calliope.domain.projections.errors import ProjectionParkedError, ProjectionStoppedError
from calliope.domain.reacting.parked import Parked
from calliope.runtime.waking import Changes

__all__ = ["Parked", "Progress", "ProjectionState", "ProjectionStatus"]

FRESH_SECONDS = 0.1
"""How long a waiter trusts a position that the view has confirmed. Later its database may have gone back."""


class ProjectionState(StrEnum):
    """What a projection is doing now."""

    STOPPED = "stopped"  # this process does not run it
    RUNNING = "running"  # it handles events
    IDLE = "idle"  # it waits for new events
    PARKED = "parked"  # it has stopped at an event that it cannot handle
    WAITING = "waiting"  # the journal, the view or a service is unavailable, or another process has the turn
    OUTDATED = "outdated"  # newer code has built the view, so this process is fenced off
    DISORDERED = "disordered"  # it would be idle, but its view needs a rebuild or has missed a replay


@dataclass(frozen=True)
class ProjectionStatus:
    """The status of a projection.

    Attributes:
        state: what it is doing.
        position: the position up to which it has handled the journal.
        head: the journal's last position.
        lag: the number of positions after `position`; 0 if there is no event for this projection among them.
        parked: the event at which it has stopped, with the error; None unless the state is `PARKED`.
        disorder: why the view has concurrent events in the wrong order, and the remedy; empty if it has none.
    """

    state: ProjectionState
    position: int
    head: int
    lag: int
    parked: Parked | None
    disorder: str = ""


class Progress:
    """The position that a projection has reached, and the tasks that wait for it.

    Args:
        name: the projection.
        setbacks: counts those of the journal. After a new one, the position is unknown until `start_at`.

    Attributes:
        state: what the projection is doing.
        is_fed: whether a run has opened the view for events, and is not parked.
        needs: changes whenever the view may need other work than before: a rebuild, or an erasure of its files.
        replay_at: the position of the last replay that has begun in a view without rollback. Until that position is
            reached, the view may lack events of one stream.
        stop_count: how many runs have ended. It tells of a stop that came while a waiter did something else.
    """

    def __init__(self, name: str, setbacks: Callable[[], int] = int) -> None:
        self._name = name
        self._waiting: dict[anyio.Event, int] = {}
        self._setbacks, self._setbacks_known = setbacks, 0
        self._seen = 0
        self._fresh_until = 0.0
        self._is_live = False
        self.is_fed = False
        self.needs = Changes()
        self.replay_at = 0
        self.stop_count = 0
        self._order_waiter_count = 0
        self._order_wanted = Changes()
        self._moves = Changes()
        self.state = ProjectionState.STOPPED
        self._parked: Parked | None = None

    @property
    def seen(self) -> int:
        """The last position that was handled, with everything before it."""
        return self._seen if self._is_current else 0

    @property
    def parked(self) -> Parked | None:
        """The event at which it has stopped."""
        return self._parked if self._parked and self._is_current else None

    @property
    def is_live(self) -> bool:
        """Whether it has handled everything that was stored when it started."""
        return self._is_live and self._is_current

    @property
    def _is_current(self) -> bool:
        return self._setbacks() == self._setbacks_known

    def start_at(self, position: int) -> None:
        """Set the position to that of the view. It may be lower than before, because the view may be another one."""
        self._seen, self._setbacks_known = position, self._setbacks()
        self.reach(position)

    def forget(self) -> None:
        """Note that nothing is known of the view until it is opened."""
        self._parked = None
        self._is_live = self.is_fed = False
        self.start_at(0)

    def is_fresh(self) -> bool:
        """Return whether waiters may trust `seen` without asking the view."""
        return time.monotonic() < self._fresh_until

    def trust(self) -> None:
        """Let waiters trust `seen` for `FRESH_SECONDS`."""
        self._fresh_until = time.monotonic() + FRESH_SECONDS

    def reach(self, position: int) -> None:
        """Increase the position, and wake the tasks that wait for it."""
        self._seen = max(self._seen, position)
        self.trust()
        self._moves.announce()
        for woken, wanted in self._waiting.items():
            if wanted <= self.seen:
                woken.set()

    async def wait_for_change(self, position: int) -> None:
        """Return when the projection is at another position than this one."""
        while self.seen == position:
            await self._moves.next().wait()

    @contextmanager
    def wanting_order(self) -> Iterator[None]:
        """Count a task that waits for the common order while the block runs."""
        self._order_waiter_count += 1
        self._order_wanted.announce()
        try:
            yield
        finally:
            self._order_waiter_count -= 1

    async def wait_until_order_is_wanted(self) -> None:
        """Return when a task waits for the common order."""
        while not self._order_waiter_count:
            await self._order_wanted.next().wait()

    def park(self, parked: Parked) -> None:
        """Note that the projection is parked. Tasks that wait for this event or a later one get the reason."""
        self._parked = parked
        self._is_live = self.is_fed = False
        self.state = ProjectionState.PARKED
        self.needs.announce()
        self._wake_all()

    def begin(self) -> None:
        """Note that the projection handles stored events."""
        self._parked = None
        self._is_live = False
        self.state = ProjectionState.RUNNING

    def feed(self) -> None:
        """Note that a run has opened the view for events."""
        if not self.is_fed:
            self.is_fed = True
            self.needs.announce()

    def stand_back(self) -> None:
        """Note that newer code has built the view."""
        self._is_live = self.is_fed = False
        self.state = ProjectionState.OUTDATED

    def go_live(self) -> None:
        """Note that the projection has handled everything that was stored."""
        self._is_live = True
        self.state = ProjectionState.IDLE
        self._wake_all()

    def work(self) -> None:
        """Note that the projection handles events now."""
        self.state = ProjectionState.RUNNING

    def wait(self) -> None:
        """Note that the projection waits because of an outage."""
        self.state = ProjectionState.WAITING

    def rest(self) -> None:
        """Note that the projection has handled the events that had arrived."""
        self.state = ProjectionState.IDLE if self.is_live else ProjectionState.RUNNING

    def stop(self) -> None:
        """Note that the projection has stopped, and end all waits."""
        self.stop_count += 1
        self._parked = None
        self._is_live = self.is_fed = False
        self.state = ProjectionState.STOPPED
        self._wake_all()

    async def wait_until_live(self, position: int) -> None:
        """Return when the projection is live or has reached a position; raise the same errors as `wait_for`."""
        if not self.is_live:
            await self._wait(position)
        if not self.is_live:
            self.check_seen(position)

    async def wait_for(self, position: int) -> None:
        """Return when a position was reached.

        Raises:
            ProjectionParkedError: the projection is parked before this position.
            ProjectionStoppedError: the projection was stopped before this position.
        """
        while self.seen < position:
            await self._wait(position)
            if not self.is_live:
                self.check_seen(position)

    def check_seen(self, position: int) -> None:
        """Raise the error of `wait_for` unless a position was reached."""
        if self.seen >= position:
            return
        if self.parked is not None:
            raise ProjectionParkedError.at(self._name, self.parked) from self.parked.cause
        raise ProjectionStoppedError(self._name, position, self.seen)

    async def _wait(self, position: int) -> None:
        """Return when a position was reached or the state has changed. A stopped projection may still start."""
        if self.seen >= position or self.parked is not None:
            return
        woken = anyio.Event()
        self._waiting[woken] = position
        try:
            await woken.wait()
        finally:
            del self._waiting[woken]

    def _wake_all(self) -> None:
        for woken in self._waiting:
            woken.set()
