"""Waiting for changes and for several things at once.

To wake a single task, use `Signal` of `calliope.flow.running.pump`. It is there because this folder depends on flows.
"""

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

import anyio

T = TypeVar("T")


class Changes:
    """Wakes all tasks that wait for the next change of something."""

    def __init__(self) -> None:
        self._next: anyio.Event | None = None

    def next(self) -> anyio.Event:
        """Return an event that the next change sets. Get it before you look, so that no change is missed."""
        self._next = self._next or anyio.Event()
        return self._next

    def announce(self) -> None:
        """Note a change."""
        if self._next is not None:
            self._next.set()
            self._next = None


class SharedReads(Generic[T]):
    """Lets a crowd share reads of one thing. Each caller gets the result of a read that began after its call."""

    _result: T

    def __init__(self) -> None:
        self._lock = anyio.Lock(fast_acquire=True)
        self._begun = self._ended = 0

    async def latest(self, read: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `read`, or that of another caller. An error or a cancellation is not shared."""
        earlier = self._begun
        async with self._lock:
            if self._ended <= earlier:
                self._begun += 1
                self._result, self._ended = await read(), self._begun
            return self._result

    async def wait_until_idle(self) -> None:
        """Return when the reads of all earlier callers have ended."""
        async with self._lock:
            pass


async def first_of(*waits: Callable[[], Awaitable[object]]) -> None:
    """Return when the first of several waits has ended, and cancel the others."""

    async def end_all(wait: Callable[[], Awaitable[object]]) -> None:
        await wait()
        tasks.cancel_scope.cancel()

    try:
        async with anyio.create_task_group() as tasks:
            for wait in waits:
                tasks.start_soon(end_all, wait)
    except ExceptionGroup as errors:  # a closed journal ends all waits, and callers expect its error without a group
        raise errors.exceptions[0] from errors.exceptions[0].__cause__


async def wait_forever() -> None:
    """Wait until cancelled. `anyio.sleep_forever` sets an infinite timer, which Qt's event loop refuses."""
    await anyio.Event().wait()
