"""`Patience`: how often a projection tries a failing handler, and how long it waits in between."""

from collections.abc import Callable

from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.stop import Stop
from calliope.flow import Backoff, Clock


class Patience:
    """How often a handler is tried, and with which pauses.

    Args:
        attempts: how often an event is tried before the projection is parked.
        backoff: the pauses between attempts.
        clock: measures the pauses.
        random: returns numbers from 0 to 1, which spread the pauses.
        stop: ends a pause early, and all further attempts.
        outages: waits while something is unavailable. Such failures do not count.

    Attributes:
        attempts: see above.
        stop: see above.
        outages: see above.
    """

    def __init__(
        self,
        attempts: int,
        backoff: Backoff,
        clock: Clock,
        random: Callable[[], float],
        stop: Stop,
        outages: Outages,
    ) -> None:
        self.attempts = attempts
        self.stop = stop
        self.outages = outages
        self._backoff = backoff
        self._clock = clock
        self._random = random

    async def pause(self, failures: int) -> bool:
        """Wait before the next attempt. Return False if a stop was requested."""
        seconds = self._backoff.pause_seconds(failures, self._random())
        await self.stop.unless_requested(lambda: self._clock.sleep(seconds))
        return not self.stop.requested
