"""`JournalOutages`: waits while the journal is unavailable, and remembers when that was."""

from collections.abc import Callable

from calliope.domain.reacting.outages import Outages, is_journal_away
from calliope.flow.clock import Clock, check_clock
from calliope.runtime.instants import MicrosecondClock


class JournalOutages(Outages):
    """Waits while the journal is unavailable.

    Args:
        name: the name of the waiting part in the log.
        clock: measures the pauses.
        chance: returns random numbers from 0 to 1, which spread the pauses.
        wall_clock: the wall clock.

    Attributes:
        last_at: when the journal was last unavailable, in microseconds since 1970 UTC; 0: never. Schedulers could not
            renew their runs at that time, so a missing renewal then does not mean that a scheduler is dead.
    """

    def __init__(self, name: str, clock: Clock, chance: Callable[[], float], wall_clock: MicrosecondClock) -> None:
        check_clock(clock)
        super().__init__(name, clock.sleep, chance, self._is_away)
        self.last_at = 0
        self._now = wall_clock

    def _is_away(self, error: BaseException) -> bool:
        if not is_journal_away(error):
            return False
        self.last_at = self._now()
        return True
