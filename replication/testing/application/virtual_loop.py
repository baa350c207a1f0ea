"""`VirtualLoop`: an event loop in virtual time, in which no worker thread runs."""

import asyncio
import selectors
from collections.abc import Callable
from random import Random
from typing import Any, TypeVarTuple

Arguments = TypeVarTuple("Arguments")

TURN_SECONDS = 1e-6
"""How long each turn takes. A task that waits for a certain moment then reaches it despite rounding."""


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock jumps to the next timer instead of waiting for it.

    Args:
        selector: one that calls `begin_turn` instead of waiting. The default serves no sockets.

    Attributes:
        now: the seconds since its start.
        random: the source of `os.urandom`, while `replacements.simulated` is entered.
    """

    def __init__(self, selector: selectors.BaseSelector | None = None) -> None:
        self.now = 0.0
        self.random = Random(0)
        super().__init__(_Selector(self.begin_turn) if selector is None else selector)

    def time(self) -> float:
        """Return the virtual time."""
        return self.now

    def skip(self, seconds: float) -> None:
        """Let time pass in which nothing runs."""
        self.now += seconds

    def begin_turn(self, idle_seconds: float | None) -> None:
        """Skip the time until the next timer: 0 if a task can run, and None if no timer is set."""
        if idle_seconds is None:
            raise RuntimeError("all tasks wait, and no timer is set")
        self.now += idle_seconds + TURN_SECONDS

    def run_in_executor[*Arguments](
        self, executor: Any, func: Callable[[*Arguments], Any], *args: *Arguments
    ) -> asyncio.Future[Any]:
        """Call a function at once, in this thread."""
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


class _Selector(selectors.SelectSelector):
    """A loop waits in its selector. This one reports how long the loop would wait, and returns at once."""

    def __init__(self, on_wait: Callable[[float | None], None]) -> None:
        super().__init__()
        self._on_wait = on_wait

    def select(self, timeout: float | None = None) -> list[Any]:
        self._on_wait(timeout)
        return []
