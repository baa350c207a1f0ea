"""`Runners`: tells a scheduler that has stopped renewing its runs from a journal that has stopped accepting writes.

The rule is that of `reacting/silence.py`. An idle scheduler has no runs whose renewals it could count, so it renews its
worker note instead. It does that only while the renewal of another scheduler is late, and one write serves all runs.
"""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import NoReturn

from calliope.domain.jobs.work import RENEWALS_PER_LEASE
from calliope.domain.reacting.silence import RENEWALS_MIN
from calliope.flow import Clock
from calliope.runtime.waking import Signal

_LATE_AFTER = 1 / 2
"""The part of a lease after which this scheduler begins to write. A healthy runner has renewed its run before."""

_PAUSE = 1 / 7
"""The part of a lease between two writes. So on a healthy journal the last one is stored before the lease ends."""


class Runners:
    """Watches the runs of other schedulers.

    Args:
        lease_seconds: how long a run may go without being renewed.
        clock: measures the pauses.
    """

    def __init__(self, lease_seconds: float, clock: Clock) -> None:
        self._lease_seconds = lease_seconds
        self._clock = clock
        self._watched: dict[str, float] = {}  # when each job last changed, the earliest first
        self._own_renewals = deque[float](maxlen=RENEWALS_MIN)  # when the last stored ones began
        self._added = Signal()

    def watch(self, job_id: str) -> None:
        """Note that a job has changed, and that another scheduler runs it."""
        self.forget(job_id)
        if not self._watched:
            self._added.set()
        self._watched[job_id] = self._clock.now()

    def forget(self, job_id: str) -> None:
        """Note that no other scheduler runs a job."""
        self._watched.pop(job_id, None)

    def may_live(self, job_id: str) -> bool:
        """Return whether another scheduler runs a job, and may have been unable to renew it."""
        return job_id in self._watched

    async def run(self, renew_note: Callable[[], Awaitable[bool]], on_silent: Callable[[str], None]) -> NoReturn:
        """Pass on each job whose runner is silent although it could have written, until cancelled."""
        while True:
            while not self._watched:
                await self._added.wait()
            job_id, changed = next(iter(self._watched.items()))
            if (left := changed + self._lease_seconds * _LATE_AFTER - self._clock.now()) > 0:
                await self._clock.sleep(left)
                if self._watched.get(job_id) != changed:  # the usual case: the run has ended, or was renewed
                    continue
            began = self._clock.now()
            if await renew_note():
                self._own_renewals.append(began)
                for job_id in self._silent():
                    self.forget(job_id)
                    on_silent(job_id)
            await self._clock.sleep(self._lease_seconds * _PAUSE)

    def _silent(self) -> list[str]:
        """Return the jobs whose renewal was due before enough own renewals began."""
        if len(self._own_renewals) < RENEWALS_MIN:
            return []
        latest = self._own_renewals[0] - self._lease_seconds / RENEWALS_PER_LEASE
        return [job_id for job_id, changed in self._watched.items() if changed <= latest]
