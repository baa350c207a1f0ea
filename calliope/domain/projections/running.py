"""`Running`: starts and stops a projection in this process. Away from its home, the projection idles."""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import anyio

from calliope.domain.projections.partitioned import PartitionedRun
from calliope.domain.projections.run import ProjectionRun
from calliope.domain.reacting.stop import Stop
from calliope.flow import Run

_logger = logging.getLogger(__name__)


class Running[View]:
    """Has the methods of `Projection` that start and stop it.

    Args:
        whole: runs all partitions.
        runs: one for each partition.
        stop_seconds: how long leaving `block` waits for the current event.
    """

    def __init__(
        self,
        whole: ProjectionRun[View] | PartitionedRun[View],
        runs: Sequence[ProjectionRun[View]],
        stop_seconds: float,
    ) -> None:
        self._run, self._runs, self._stop_seconds = whole, runs, stop_seconds
        parts = runs[0].parts
        self._name, self._home, self._after = parts.partition.whole, parts.home, parts.after
        self._idling = Stop()

    @asynccontextmanager
    async def block(self) -> AsyncIterator[None]:
        """See `Projection.running`."""
        self._home.check_placed()
        if not self._run.is_running:
            for run in self._runs:
                run.parts.view.progress.start_at(0)  # the view may be another one than in the last run
        # As in other workers, a scope ends a slow stop. Leaving `Run` would ignore the shields of commits and threads.
        limit = anyio.CancelScope()

        async def run_until_limit() -> None:
            with limit:
                await self.run()
            if limit.cancelled_caught and self._stop_seconds:  # with 0, even an idle run is cancelled
                _logger.warning(
                    "projection %r has not stopped within %g seconds, so it was cancelled. The next run repeats the "
                    "unfinished work. If one event can take that long, pass a higher `stop_seconds`",
                    self._name,
                    self._stop_seconds,
                )

        async with Run(run_until_limit):
            if self._after == "now":
                await self._run.begun.wait()
            yield
            with anyio.move_on_after(self._stop_seconds) as patience:
                await self._stop_handling()
            if patience.cancelled_caught:  # not by a deadline, which trio describes as it does a handler's own timeouts
                limit.cancel()
            await self.stop()

    async def run(self) -> None:
        """See `Projection.run`."""
        await self._home.run(self._run.run, self._idling, self._run.begun)

    async def stop(self) -> None:
        """See `Projection.stop`. The last mark has a time limit of its own."""
        await self._stop_handling()
        await self._home.wait_until_reported()

    async def _stop_handling(self) -> None:
        self._idling.request()
        self._idling = Stop()
        await self._run.stop()
