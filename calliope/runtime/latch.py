"""`Latch`: an event that is cheap to make, for the path of every write.

Making an `anyio.Event` takes ten calls, most of them to find the event loop. A latch looks for it only when a task
waits. So it does not refuse a second event loop either: its users must check the loop of their callers.
"""

from asyncio import Future, current_task
from collections import deque

import anyio
from anyio.lowlevel import checkpoint

WOKEN_IN_A_TURN = 256
"""For `set_gradually`. Waking makes objects for each task, and 2,000 new objects start the garbage collector."""


class Latch:
    """Wakes all waiting tasks, and then stays set."""

    __slots__ = ("_trio_event", "_waiters")

    def __init__(self) -> None:
        self._waiters: dict[Future[None], None] | None = {}  # in the order in which they began to wait; None once set
        self._trio_event: anyio.Event | None = None

    def is_set(self) -> bool:
        """Return whether the latch was set."""
        return self._waiters is None

    def set(self) -> None:
        """Wake all waiting tasks."""
        waiters, self._waiters = self._waiters, None
        for waiter in waiters or ():
            if not waiter.done():  # a cancelled task no longer waits
                waiter.set_result(None)
        if self._trio_event is not None:
            self._trio_event.set()

    def set_gradually(self) -> None:
        """Do `set`, but on asyncio wake a large crowd over several turns of the event loop."""
        waiters = self._waiters
        if waiters is None or len(waiters) <= WOKEN_IN_A_TURN:
            self.set()
            return
        self._waiters, asleep, loop = None, deque(waiters), next(iter(waiters)).get_loop()
        waiters.clear()  # each waiter is then freed when its task wakes, which the collector counts against new objects

        def wake_some() -> None:
            for _ in range(min(len(asleep), WOKEN_IN_A_TURN)):
                if not (waiter := asleep.popleft()).done():
                    waiter.set_result(None)
            if asleep:
                loop.call_soon(wake_some)

        wake_some()

    async def wait(self) -> None:
        """Return when the latch is set. Other tasks run first, also if it was set before."""
        if (waiters := self._waiters) is None:
            await checkpoint()
        elif _is_asyncio():
            waiter: Future[None] = Future()
            waiters[waiter] = None
            try:
                await waiter
            except BaseException:
                waiters.pop(waiter, None)
                raise
        else:
            self._trio_event = self._trio_event or anyio.Event()
            await self._trio_event.wait()


def _is_asyncio() -> bool:
    try:
        return current_task() is not None  # trio can run as the guest of an asyncio loop
    except RuntimeError:
        return False
