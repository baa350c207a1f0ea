"""Clocks for stages that wait: the event loop's clock, and one that tests move by hand.

`LoopClock` is the monotonic clock of the event loop and the default everywhere. `ManualClock` moves only when a test
advances it, so a test of an hour takes no time and does not depend on the load of the machine.
"""

import asyncio
from heapq import heappop, heappush
from itertools import count
from typing import Any, Protocol, runtime_checkable

import anyio

from calliope.runtime.which_loop import in_trio

_LONGEST_TIMER_SECONDS = 24 * 86_400
"""A timer of Qt's event loop counts its milliseconds in 31 bits."""


@runtime_checkable
class Clock(Protocol):
    """A monotonic clock that tasks can wait for."""

    def now(self) -> float:
        """Return the time in seconds. Only differences between two times have a meaning."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Return after that many seconds of this clock."""
        ...


class LoopClock:
    """The monotonic clock of the running event loop."""

    def now(self) -> float:
        """Return the loop's time in seconds."""
        # anyio's search for the running library takes several times as long as reading the time.
        return anyio.current_time() if in_trio() else asyncio.get_running_loop().time()

    async def sleep(self, seconds: float) -> None:
        """Sleep while other tasks run."""
        while seconds > _LONGEST_TIMER_SECONDS:
            await anyio.sleep(_LONGEST_TIMER_SECONDS)
            seconds -= _LONGEST_TIMER_SECONDS
        await anyio.sleep(max(seconds, 0))


LOOP_CLOCK = LoopClock()


class ManualClock:
    """A clock that stands still until `advance` moves it.

    Args:
        now: the initial time, in seconds.
    """

    def __init__(self, now: float = 0.0) -> None:
        self._now = now
        self._sleepers: list[tuple[float, int, anyio.Event]] = []
        self._tickets = count()

    def now(self) -> float:
        """Return the current time of this clock, in seconds."""
        return self._now

    async def sleep(self, seconds: float) -> None:
        """Return when the clock has advanced by that many seconds."""
        woken = anyio.Event()
        heappush(self._sleepers, (self._now + max(seconds, 0), next(self._tickets), woken))
        if seconds <= 0:
            woken.set()
        await woken.wait()

    async def advance(self, seconds: float) -> None:
        """Move the clock forward and wake the sleeping tasks in the order of their times.

        Before the first task wakes, and after each one, all other tasks run until they wait. If a woken task starts a
        sleep that ends within these seconds, this call wakes it, too.
        """
        until = self._now + seconds
        await settle()
        while self._sleepers and self._sleepers[0][0] <= until:
            at, _, woken = heappop(self._sleepers)
            self._now = max(self._now, at)
            woken.set()
            await settle()
        self._now = until


_WAITING_TURNS = 3
"""How many turns of the loop in a row all tasks must wait: when a task ends, its waiter wakes one turn later."""


def check_clock(value: Any) -> None:
    """Raise `TypeError` unless the value has the methods of a `Clock`."""
    if not isinstance(value, Clock):
        raise TypeError(f"clock must have now() and sleep(), not {value!r}")


async def settle() -> None:
    """Return when every other task is waiting for something that has not happened yet; no time passes."""
    if in_trio():
        await anyio.wait_all_tasks_blocked()
        return
    loop, current = asyncio.get_running_loop(), asyncio.current_task()
    waiting_turns = 0
    while waiting_turns < _WAITING_TURNS:
        await asyncio.sleep(0)  # asyncio has no event for "all tasks are waiting"
        waiting_turns = 0 if _can_another_task_run(loop, current) else waiting_turns + 1


def _can_another_task_run(loop: asyncio.AbstractEventLoop, current: asyncio.Task[object] | None) -> bool:
    """Look at the callbacks that are due, because `all_tasks` walks every task in memory, finished ones too.

    Each task that can run has such a callback. Only asyncio's own loops show them.
    """
    due = getattr(loop, "_ready", None)
    if due is not None:
        handles = tuple(due)  # other threads may add to it
        if not handles:
            return False
        for handle in handles:
            task = getattr(handle._callback, "__self__", None)  # noqa: SLF001 - asyncio has no public way
            if isinstance(task, asyncio.Task) and task is not current and not task.done() and _is_runnable(task):
                return True
    return any(task is not current and _is_runnable(task) for task in asyncio.all_tasks())


def _is_runnable(task: asyncio.Task[object]) -> bool:
    waiter = getattr(task, "_fut_waiter", None)  # asyncio has no public way to see what a task waits for
    return waiter is None or waiter.done()
