"""What a command does if other processes write the same aggregates: it reads first, and pauses after a lost race.

A refused write takes a turn at the journal's lock, and so delays all writers. A read or a pause delays only its caller.
"""

from random import SystemRandom

from calliope.flow.clock import LOOP_CLOCK

WARY_COMMANDS = 32
"""After news from another writer, so many commands read before they decide."""

PAUSE_ATTEMPTS_MAX = 32
"""The longest pause after a lost race, as a multiple of the time that the lost attempt took."""

PAUSE_SECONDS_MAX = 1.0
"""The same in seconds."""

# Not the global generator: a program may seed it alike in all workers, or rely on its sequence. A simulation replaces
# the source of this one.
_chance = SystemRandom()


class Wariness:
    """Tells whether the aggregates in memory are likely to be outdated.

    Attributes:
        commands: how many further commands read before they decide.
    """

    def __init__(self) -> None:
        self.commands = 0

    def note(self, *, was_outdated: bool) -> None:
        """Note what a read or a conflict has shown."""
        self.commands = WARY_COMMANDS if was_outdated else max(self.commands - 1, 0)


class Race:
    """The attempts of one command. The pauses follow the speed of the store, so no test clock measures them."""

    __slots__ = ("_began", "_losses")

    def __init__(self) -> None:
        self._began, self._losses = 0.0, 0

    def begin_attempt(self) -> None:
        """Note that a write is being sent."""
        self._began = LOOP_CLOCK.now()

    async def pause(self) -> None:
        """Wait for a random time after a lost attempt. Its limit doubles with each loss."""
        self._losses += 1
        attempt_seconds = LOOP_CLOCK.now() - self._began  # it grows with the queue for the journal's lock
        longest = min(attempt_seconds * min(2**self._losses, PAUSE_ATTEMPTS_MAX), PAUSE_SECONDS_MAX)
        # At least half of it: after a very short pause, the command would meet the same rivals again.
        await LOOP_CLOCK.sleep(_chance.uniform(longest / 2, longest))
