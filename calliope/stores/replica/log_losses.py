"""`LogLosses`: what a running process does when its server has lost the end of the replica log.

A node stops for good. Its keys, its core and its peers rely on the lost commits, and only a start rebuilds all that.
Any other process reads the log again, and writes a new log, because peers may have the lost numbers.
"""

import logging
from collections.abc import Callable
from contextlib import suppress

import anyio

from calliope.errors import CorruptJournalError
from calliope.runtime.event_loop import EventLoopEndedError

_logger = logging.getLogger(__name__)


class LogLostError(CorruptJournalError):
    """The journal of a running node went back. Nothing is damaged, but programs catch the base class for this case."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.args = (detail,)


class LogLosses:
    """The losses that one open store has found. Any thread may use it, but only one at a time may call `add`.

    Attributes:
        count: how often the process had to read the log again.
        is_node: whether the process runs the journal's node.
        has_stopped_node: whether there was a loss since then.
    """

    def __init__(self, shown: str) -> None:
        self.count = 0
        self.is_node = self.has_stopped_node = False
        self._shown = shown
        self._wake: Callable[[], None] = lambda: None

    def add(self) -> None:
        """Note a loss."""
        if self.is_node:
            self.has_stopped_node = True
            with suppress(EventLoopEndedError):
                self._wake()
        else:
            self.count += 1
            _logger.warning("%s has lost the end of its replica log; this process reads the log again", self._shown)

    def error(self) -> LogLostError:
        """Return the error for a node that has stopped."""
        return LogLostError(
            f"{self._shown} has lost its last commits, as after a failover or a restore, so its node has"
            " stopped. Restart the node: it then gets from its peers what they still have"
        )

    def check(self) -> None:
        """Raise `LogLostError` if the node has stopped."""
        if self.has_stopped_node:
            raise self.error()

    async def watch(self, seconds: float, post: Callable[[Callable[[], None]], None]) -> None:
        """Sleep, but raise `LogLostError` as soon as the node stops. `post` runs a function in the event loop."""
        stopped = anyio.Event()
        self._wake = lambda: post(stopped.set)
        self.check()
        with anyio.move_on_after(seconds):
            await stopped.wait()
        self.check()
