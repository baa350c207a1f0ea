"""`WallClockLoop`: a virtual loop in which each machine has a wall clock of its own.

The library time-machine sets the time for `datetime.now()`, `time.time()` and all their relatives, however they were
imported. It has one time for the whole process. So the loop sets that time before each callback, to the time of the
machine in whose context the callback runs.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from dataclasses import dataclass
from typing import Any

lazy import time_machine

from replication.testing.application.virtual_loop import Arguments, VirtualLoop

YEAR_2027 = 1_798_761_600
"""When each story begins, in seconds since 1970 UTC."""


@dataclass
class WallClock:
    """The clock of one machine."""

    ahead_seconds: float = 0.0


WALL_CLOCK: ContextVar[WallClock | None] = ContextVar("wall_clock", default=None)
"""The clock that a task reads. None: the true time of the story."""


class WallClockLoop(VirtualLoop):
    """A virtual loop that also moves the wall clock. Run it inside `travelling`."""

    _traveller: Any

    @contextmanager
    def travelling(self) -> Iterator[None]:
        """Control the wall clock of the process during the block."""
        with time_machine.travel(YEAR_2027, tick=False) as self._traveller:
            self._shown_microseconds = 0
            yield

    def skip(self, seconds: float) -> None:
        """Let time pass in which nothing runs. The caller sees that on its wall clock too."""
        super().skip(seconds)
        self._set_clock()

    def call_soon[*Arguments](
        self, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.Handle:
        """Schedule a callback, such as the next step of a task."""
        return super().call_soon(self._call, callback, args, context=context)

    def _call(self, callback: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        self._set_clock()
        callback(*arguments)

    def _set_clock(self) -> None:
        clock = WALL_CLOCK.get()
        microseconds = round((self.now + (clock.ahead_seconds if clock else 0.0)) * 1e6)
        if microseconds != self._shown_microseconds:
            self._traveller.shift((microseconds - self._shown_microseconds) / 1e6)
            self._shown_microseconds = microseconds
