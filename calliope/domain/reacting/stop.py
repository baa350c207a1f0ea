"""`Stop`: a request to stop: waiting ends at once, running work finishes."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import anyio
from anyio.abc import TaskGroup

from calliope.journal import Journal
from calliope.runtime.background_tasks import owned, single_error

STOP_SECONDS = 5.0
"""How long leaving a block waits for running commands, by default."""


class Stop:
    """A request to stop, which is made once.

    Attributes:
        requested: whether it was made.
    """

    def __init__(self) -> None:
        self.requested = False
        self._waiting: set[anyio.CancelScope] = set()

    def request(self) -> None:
        """Request a stop. Everything that waits in `unless_requested` returns."""
        self.requested = True
        for scope in self._waiting:
            scope.cancel()

    async def unless_requested[T](self, wait: Callable[[], Awaitable[T]]) -> T | None:
        """Wait for something and return its result; if a stop is requested first, return None."""
        if self.requested:
            return None
        with anyio.CancelScope() as scope:
            self._waiting.add(scope)
            try:
                return await wait()
            finally:
                self._waiting.discard(scope)
        return None


Work = Callable[[Stop, anyio.Event, TaskGroup], Awaitable[None]]
"""Gets the request to stop, an event that it sets when it knows where it starts, and a group for its tasks."""


async def run_work(work: Work, stop: Stop | None = None, begun: anyio.Event | None = None) -> None:
    """Run until the work and its tasks have ended. An error of one of them cancels the others, and is raised."""
    with single_error():
        async with anyio.create_task_group() as tasks:
            await work(stop or Stop(), begun or anyio.Event(), tasks)


def restarting(journal: Journal, work: Work) -> Work:
    """Return work that is cancelled at each setback of its journal, with all its tasks, and then begins again."""
    return lambda stop, begun, _tasks: journal.store.tail.setbacks.restart(partial(run_work, work, stop, begun))


def overlapping(journal: Journal, work: Work) -> Work:
    """Like `restarting`, but the work begins again at once, even if a cancelled task still waits for its thread."""

    async def run(stop: Stop, begun: anyio.Event, tasks: TaskGroup) -> None:
        setbacks = journal.store.tail.setbacks

        async def until_setback(known: int, ended: anyio.Event) -> None:
            if known == len(setbacks):  # otherwise another task has taken over
                await run_work(work, stop, begun)
                ended.set()

        async def start() -> None:
            ended = anyio.Event()
            # Its own `restart` cancels the task, and refuses its writes for as long as it lasts.
            tasks.start_soon(setbacks.restart, partial(until_setback, len(setbacks), ended))
            await ended.wait()

        await setbacks.restart(start)

    return run


@asynccontextmanager
async def stoppable(work: Work, stop_seconds: float, *, when_begun: bool) -> AsyncIterator[None]:
    """Run something until the block ends. Its error cancels the block and is raised in its place.

    Leaving the block requests a stop and waits until the run has ended, at most `stop_seconds`; then the run is
    cancelled. Leaving the block with an error cancels the run immediately.

    Args:
        work: what to run.
        stop_seconds: see above.
        when_begun: enter the block only after the work knows where it starts.
    """
    stop, begun, ended = Stop(), anyio.Event(), anyio.Event()

    async def until_ended() -> None:
        await run_work(work, stop, begun)
        ended.set()

    async with owned(until_ended):
        if when_begun:
            await begun.wait()
        yield
        stop.request()
        with anyio.move_on_after(stop_seconds):
            await ended.wait()
