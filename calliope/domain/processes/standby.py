"""`Standby`: lets one of several workers record the reactions of a saga, so that they and their commands share commits.

All workers compute the same reactions, and the first commit counts. But each later one takes the journal's lock too. So
a worker that has lost a race *stands by*: it waits a moment before the next records, and then reads what the winner has
made of them. This is only a hint, like a `Crew`. It needs no notes, so a dead winner delays only one chunk.

The writer of a reaction delivers its commands. So all workers race while a command is slow or parked: the winner may be
full, or be the one worker that cannot reach a service. A command counts as slow only after seconds, because races slow
all writes down, and would otherwise never end.

A worker stands by only for a winner that follows the same events. During a deployment, an old winner would pass over
an event of a new class, and a process that has received a later event no longer receives it. So the default name of a
worker begins with a digest of what it follows. Any other name tells nothing, and the workers then race.

Invariant: the worker that has recorded the latest reaction does not stand by.
Invariant: waits do not add up: a record is delayed by at most two of them.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any
from uuid import uuid4

from calliope.domain.processes.instance import INSTANCE
from calliope.domain.processes.parts import ProcessParts
from calliope.domain.reacting.crew import STEP_SECONDS
from calliope.domain.reacting.delivering import derived_id
from calliope.domain.reacting.stop import Stop
from calliope.event import definition_of
from calliope.events.recorded_event import RecordedEvent


def new_worker_name(classes: Sequence[type], prefix: str) -> str:
    """Return a unique name for a worker that follows the events of these classes in the streams with a prefix."""
    start = _digest(classes, prefix)
    return start + str(uuid4())[len(start) :]


def _digest(classes: Sequence[type], prefix: str) -> str:
    return derived_id(prefix, *sorted([definition_of(each).name for each in classes]))[:8]


class Standby:
    """Decides whether this worker leaves the next records to another one.

    Args:
        parts: the parts of the manager.
        is_needed: tells whether the other workers may be in trouble.
        stop: ends the wait.
    """

    def __init__(self, parts: ProcessParts[Any, Any], is_needed: Callable[[], bool], stop: Stop) -> None:
        self._parts = parts
        self._digest = _digest(parts.classes, parts.prefix)
        self._is_needed = is_needed
        self._stop = stop
        self._has_lost = False
        self._waited_through = 0  # the end of the journal when the last wait began

    @property
    def is_on(self) -> bool:
        """Whether this worker stands by. Its processes in memory are then probably outdated."""
        return self._has_lost and not self._is_needed()

    async def wait(self, position: int) -> None:
        """Give the winner time for the records up to a position, unless they were stored before the last wait."""
        if self.is_on and position > self._waited_through:
            self._waited_through = self._parts.journal.store.tail.position
            await self._stop.unless_requested(partial(self._parts.clock.sleep, STEP_SECONDS))

    def note_race(self, reactions: Sequence[RecordedEvent[Any]]) -> None:
        """Note the reactions that the journal has returned for those of this worker."""
        if reactions:
            self._has_lost = all(self._stands_in(str(each.metadata.get(INSTANCE))) for each in reactions)

    def _stands_in(self, winner: str) -> bool:
        return winner != self._parts.metadata[INSTANCE] and winner.startswith(self._digest)
