"""`Standby`: lets one of several workers record the reactions of a saga, so that they and their commands share commits.

All workers compute the same reactions, and the first commit counts. But each later one takes the journal's lock too. So
a worker that has lost a race *stands by*: it waits a moment before the next records, and then reads what the winner has
made of them. This is only a hint, like a `Crew`. It needs no notes, so a dead winner delays only one chunk.

The writer of a reaction delivers its commands. So a worker races for a while when it finds that commands are still
unanswered after its wait. Slow deliveries then spread over all workers.

Invariant: the worker that has recorded the latest reaction does not stand by.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from math import inf
from typing import Any

from calliope.domain.processes.instance import INSTANCE, ProcessInstance
from calliope.domain.reacting.crew import STEP_SECONDS
from calliope.domain.reacting.following import CHUNK_RECORDS_MAX
from calliope.domain.reacting.stop import Stop
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Clock

RACING_SECONDS = 30.0
"""How long a worker races for each reaction after it has found a slow delivery."""


class Standby:
    """Decides whether this worker leaves the next records to another one.

    Args:
        instance: the name of this worker.
        clock: measures the wait.
        stop: ends the wait.

    Attributes:
        is_on: whether this worker stands by. Its processes in memory are then probably outdated.
    """

    def __init__(self, instance: str, clock: Clock, stop: Stop) -> None:
        self._instance = instance
        self._clock = clock
        self._stop = stop
        self._races_until = -inf
        self.is_on = False

    async def wait(self, count: int) -> None:
        """Give the winner time for so many records. A full chunk is a backlog, in which waits would add up."""
        if self.is_on and count < CHUNK_RECORDS_MAX:
            await self._stop.unless_requested(partial(self._clock.sleep, STEP_SECONDS))

    def note_processes(self, instances: Iterable[ProcessInstance[Any, Any]]) -> None:
        """Note what the winner has made of some processes."""
        if any(each.undelivered and each.parked is None for each in instances):
            self.is_on, self._races_until = False, self._clock.now() + RACING_SECONDS

    def note_race(self, reactions: Sequence[RecordedEvent[Any]]) -> None:
        """Note the reactions that the journal has returned for those of this worker."""
        if reactions and self._clock.now() >= self._races_until:
            self.is_on = all(each.metadata.get(INSTANCE) != self._instance for each in reactions)
