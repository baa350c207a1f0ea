"""`Permits`: which jobs a scheduler may work on now. They outlast a setback, because a job in a thread does."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio

from calliope.flow import Clock

_logger = logging.getLogger(__name__)


class Permits:
    """Allows one task for each job, and `parallelism` jobs at the same time.

    Args:
        parallelism: the number of permits.
        clock: measures how long all of them are held.
    """

    def __init__(self, parallelism: int, clock: Clock) -> None:
        self._parallelism = parallelism
        self._clock = clock
        self._free = anyio.Semaphore(parallelism)
        self._ends: dict[str, anyio.Event] = {}
        self._holders: set[str] = set()
        self._granted_at: float | None = None  # None: the present holders were reported

    @asynccontextmanager
    async def of(self, job_id: str) -> AsyncIterator[None]:
        """Wait for a job's permit, and hold it during the block."""
        while (ended := self._ends.get(job_id)) is not None:
            _logger.warning("job %r waits until its call from before the journal lost events has returned", job_id)
            await ended.wait()
        self._ends[job_id] = anyio.Event()
        try:
            async with self._free:
                self._holders.add(job_id)
                self._granted_at = self._clock.now()
                yield
        finally:
            self._holders.discard(job_id)
            self._ends.pop(job_id).set()

    def report_standstill(self, seconds: float) -> None:
        """Log once if due jobs wait, and the same runs have held all permits for so many seconds."""
        is_blocked = len(self._holders) == self._parallelism < len(self._ends)
        if is_blocked and self._granted_at is not None and self._clock.now() - self._granted_at > seconds:
            self._granted_at = None
            _logger.warning(
                "due jobs cannot start here, because the runs of %s have taken up the scheduler's parallelism for more"
                " than %g seconds. If they hang, give the scheduler timeout_seconds",
                ", ".join(map(repr, sorted(self._holders))),
                seconds,
            )
