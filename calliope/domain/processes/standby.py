"""`Standby`: lets one of several workers record the reactions of a saga, so that they and their commands share commits.

All workers compute the same reactions, and the first commit counts. But each later one takes the journal's lock too. So
a worker that has lost a race *stands by*: it waits a moment before the next records, and then reads what the winner has
made of them. This is only a hint, like a `Crew`. It needs no notes, so a dead winner delays only one chunk.

The writer of a reaction delivers its commands. So all workers race while a command is slow or parked: the winner may be
full, or be the one worker that cannot reach a service. A command counts as slow only after seconds, because races slow
all writes down, and would otherwise never end.

Invariant: the worker that has recorded the latest reaction does not stand by.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from calliope.domain.processes.instance import INSTANCE
from calliope.domain.reacting.crew import STEP_SECONDS
from calliope.domain.reacting.following import CHUNK_RECORDS_MAX
from calliope.domain.reacting.stop import Stop
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Clock


class Standby:
    """Decides whether this worker leaves the next records to another one.

    Args:
        instance: the name of this worker.
        is_needed: tells whether the other workers may be in trouble.
        clock: measures the wait.
        stop: ends the wait.
    """

    def __init__(self, instance: str, is_needed: Callable[[], bool], clock: Clock, stop: Stop) -> None:
        self._instance = instance
        self._is_needed = is_needed
        self._clock = clock
        self._stop = stop
        self._has_lost = False

    @property
    def is_on(self) -> bool:
        """Whether this worker stands by. Its processes in memory are then probably outdated."""
        return self._has_lost and not self._is_needed()

    async def wait(self, count: int) -> None:
        """Give the winner time for so many records. A full chunk is a backlog, in which waits would add up."""
        if self.is_on and count < CHUNK_RECORDS_MAX:
            await self._stop.unless_requested(partial(self._clock.sleep, STEP_SECONDS))

    def note_race(self, reactions: Sequence[RecordedEvent[Any]]) -> None:
        """Note the reactions that the journal has returned for those of this worker."""
        if reactions:
            self._has_lost = all(each.metadata.get(INSTANCE) != self._instance for each in reactions)
