"""`StallWarning`: tells the log when commands that wait keep a receptor from delivering any other command.

A backlog alone also fills the window of open events, but then commands are answered and the receptor is healthy. So
only a command that has failed, and that waits without a limit, counts here.
"""

import logging

from calliope.domain.reacting.outages import is_missing_file

_STALLED = (
    "%s delivers no other commands, because %s. The commands to %r have waited longest. If one dead destination"
    " must not stop the others, pass an is_outage that returns False for its errors, so that its commands are parked"
)

_logger = logging.getLogger(__name__)


class StallWarning:
    """Warns once for each stall. A stall ends when no command waits any more.

    Args:
        title: names the receptor in the log.
        parallelism: the number of its permits.
    """

    def __init__(self, title: str, parallelism: int) -> None:
        self._title = title
        self._parallelism = parallelism
        self._waiting: dict[str, bool] = {}  # whether the lane keeps its permit, by destination, longest wait first
        self._has_warned = False

    def note_waiting(self, to: str, error: Exception) -> None:
        """Note that the first command of a lane waits because of an outage or a missing file."""
        self._waiting[to] = not is_missing_file(error)

    def note_answered(self, to: str) -> None:
        """Note that a lane no longer waits."""
        self._waiting.pop(to, None)
        if not self._waiting:
            self._has_warned = False

    def check(self, lane_count: int, open_events: int, open_events_max: int) -> None:
        """Warn if the waiting commands fill the window of open events, or hold all permits that other lanes need."""
        if self._has_warned or not self._waiting:
            return
        all_lanes_wait = len(self._waiting) == lane_count
        if all_lanes_wait and open_events >= open_events_max:
            reason = f"its window is full: {open_events} events have commands that wait for an outage or a file"
        elif not all_lanes_wait and sum(self._waiting.values()) >= self._parallelism:
            reason = f"its parallelism of {self._parallelism} is full of commands that wait for an outage to end"
        else:
            return
        self._has_warned = True
        _logger.warning(_STALLED, self._title, reason, next(iter(self._waiting)))
