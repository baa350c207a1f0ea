"""`Pauses`: how often the stores on servers repeat a request, and when to give up."""

import asyncio
import time

RETRY_SECONDS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5)
"""The pauses before a request is repeated; the last one repeats."""


class UnavailableError(Exception):
    """The cause of a `StorageError` if a server has not answered, so that the same call may succeed later."""


class Pauses:
    """The pauses between attempts, and the time without progress after which to give up.

    Args:
        seconds: the time without progress.
    """

    def __init__(self, seconds: float) -> None:
        self._began_at = self._progress_at = time.monotonic()
        self._seconds = seconds
        self._give_up_at = self._began_at + seconds
        self._pauses = iter(RETRY_SECONDS)

    @property
    def over(self) -> bool:
        """Whether no time is left."""
        return time.monotonic() >= self._give_up_at

    @property
    def passed(self) -> float:
        """The number of seconds since the start."""
        return time.monotonic() - self._began_at

    @property
    def stalled(self) -> float:
        """The number of seconds since the last progress."""
        return time.monotonic() - self._progress_at

    @property
    def left(self) -> float:
        """The number of seconds that are left."""
        return max(0.0, self._give_up_at - time.monotonic())

    def extend(self) -> None:
        """Restart the time, because there was progress."""
        self.extend_from(time.monotonic())

    def extend_from(self, progress_at: float) -> None:
        """Count the time from a moment of the monotonic clock, unless there was later progress."""
        self._progress_at = max(self._progress_at, progress_at)
        self._give_up_at = self._progress_at + self._seconds

    def next_seconds(self) -> float:
        """Return the length of the next pause: longer each time, but not beyond the time that is left."""
        return min(next(self._pauses, RETRY_SECONDS[-1]), self.left)

    async def pause(self) -> None:
        """Wait for the next pause to pass."""
        await asyncio.sleep(self.next_seconds())

    def allows_another(self) -> bool:
        """Return whether there is time for another attempt. If so, block the thread for the next pause first."""
        if self.over:
            return False
        time.sleep(self.next_seconds())
        return True
