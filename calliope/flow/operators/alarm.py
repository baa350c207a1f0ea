"""An alarm, for stages that wait for a time and for elements at once."""

from collections.abc import Callable

import anyio

from calliope.flow.clock import Clock
from calliope.runtime.tasks import host


class Alarm:
    """Calls a function when a time has come. One task sleeps for the alarm, however often it is set.

    Args:
        clock: the clock that measures the time.
        ring: called when the time has come.
    """

    def __init__(self, clock: Clock, ring: Callable[[], None]) -> None:
        self._clock = clock
        self._ring = ring
        self._at: float | None = None
        self._has_rung = False
        self._task: host.Background | None = None
        self._sleeps = False
        self._error: BaseException | None = None

    @property
    def is_set(self) -> bool:
        """Whether the alarm was set and not cleared since."""
        return self._at is not None

    @property
    def has_rung(self) -> bool:
        """Whether the alarm's time has come; if the clock raised an error, raise it."""
        if self._error is not None:
            raise self._error
        return self._has_rung

    def set(self, seconds: float) -> None:
        """Set the alarm to that many seconds from now, which must not be earlier than any time before."""
        self._at = self._clock.now() + seconds
        self._has_rung = False
        if not self._sleeps:
            self._sleeps = True
            self._task = host.start(self._run)

    def clear(self) -> None:
        """Clear the alarm; the sleeping task notices this when it wakes."""
        self._at = None
        self._has_rung = False

    async def _run(self) -> None:
        try:
            await self._sleep()
        except anyio.get_cancelled_exc_class():
            raise
        except BaseException as error:
            self._error = error
        finally:
            self._sleeps = False
            self._ring()

    async def _sleep(self) -> None:
        while self._at is not None:
            at = self._at
            await self._clock.sleep(at - self._clock.now())
            # Rounding can wake us slightly too early. So the end of the sleep counts, not the time that the clock
            # shows.
            if at == self._at:
                self._has_rung = True
                return

    async def aclose(self) -> None:
        """End the sleeping task."""
        self._at = None
        if self._task is not None:
            await host.end(self._task)
