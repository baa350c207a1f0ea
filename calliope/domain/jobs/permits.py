"""`Permits`: which jobs a scheduler may work on now. They outlast a setback, because a job in a thread does."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio

_logger = logging.getLogger(__name__)


class Permits:
    """Allows one task for each job, and `parallelism` jobs at the same time."""

    def __init__(self, parallelism: int) -> None:
        self._free = anyio.Semaphore(parallelism)
        self._ends: dict[str, anyio.Event] = {}

    @asynccontextmanager
    async def of(self, job_id: str) -> AsyncIterator[None]:
        """Wait for a job's permit, and hold it during the block."""
        while (ended := self._ends.get(job_id)) is not None:
            _logger.warning("job %r waits until its call from before the journal lost events has returned", job_id)
            await ended.wait()
        self._ends[job_id] = anyio.Event()
        try:
            async with self._free:
                yield
        finally:
            self._ends.pop(job_id).set()
