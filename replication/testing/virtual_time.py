"""Virtual time: runs actions in the order of their times, without an event loop and without waiting."""

from collections.abc import Callable
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Any

Action = Callable[..., None]


class VirtualTime:
    """Runs actions at their time. Actions with the same time run in the order in which they were added.

    Attributes:
        now: seconds since the start.
        steps: the number of actions that were run.
    """

    def __init__(self) -> None:
        self.now = 0.0
        self.steps = 0
        self._asked = 0
        self._actions: list[tuple[float, int, Action, tuple[Any, ...]]] = []

    def after(self, seconds: float, action: Action, *arguments: Any) -> None:
        """Run an action after some seconds."""
        self._asked += 1
        heappush(self._actions, (self.now + seconds if seconds > 0 else self.now, self._asked, action, arguments))

    def at(self, moment: float, action: Action, *arguments: Any) -> None:
        """Run an action at a certain time, or immediately if that time has passed."""
        self._asked += 1
        heappush(self._actions, (moment if moment > self.now else self.now, self._asked, action, arguments))

    def run_until(self, until: float) -> None:
        """Run all actions that are due until a certain time, and set the time to it."""
        actions = self._actions
        while actions and actions[0][0] <= until:
            self.now, _, action, arguments = heappop(actions)
            self.steps += 1
            action(*arguments)
        self.now = max(self.now, until)


@dataclass(frozen=True, slots=True)
class SkewedClock:
    """A replica's monotonic clock, which may start at any number and may be too fast or too slow.

    Attributes:
        rate: the seconds that it counts in one real second.
        offset: what it showed at the start.
    """

    rate: float = 1.0
    offset: float = 0.0

    def read(self, now: float) -> float:
        """Return what it shows at a real time."""
        return self.offset + self.rate * now

    def true_seconds(self, seconds: float) -> float:
        """Return the real time in which it counts some seconds."""
        return seconds / self.rate
