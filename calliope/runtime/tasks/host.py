"""Background tasks, each with an owner that ends it.

A stream that is iterated with `async for` lives in an object, not in a block. So a task group cannot hold its
background tasks: trio forbids a task group to stay open across the loop's body in the caller's task. Therefore they
are asyncio tasks or trio system tasks. The inlet or run that started a task owns it; when the owner closes, it
cancels the task and waits until it has ended.

Invariant: code in such a task reports its errors to its owner and never lets an error escape.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import copy_context
from typing import Any, Protocol

import anyio

from calliope.runtime.tasks.by_hand import is_by_hand
from calliope.runtime.tasks.cancellation import note_ending
from calliope.runtime.which_loop import in_trio, loaded_trio


class WakeUp(Protocol):
    """An event that one task can wait for once, and that other tasks set."""

    def set(self) -> object:
        """Wake the task."""
        ...

    async def wait(self) -> None:
        """Return when the event is set."""
        ...


class Background(Protocol):
    """A task in the background."""

    def cancel(self) -> None:
        """Ask the task to end; it ends at its next wait."""
        ...

    async def wait(self) -> None:
        """Return when the task has ended, however it ended."""
        ...


class _AsyncioTask:
    def __init__(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        # Not with the loop's task factory: an eager factory would run the function before the owner has the task.
        self._task = asyncio.Task(function(), loop=asyncio.get_running_loop())

    def cancel(self) -> None:
        if self._task.cancel():
            note_ending(self._task)

    async def wait(self) -> None:
        if not self._task.done() and self._task.get_loop() is not asyncio.get_running_loop():
            raise RuntimeError("this block or stream was opened in another event loop; close it in that loop")
        await asyncio.wait([self._task])


class _TrioTask:
    def __init__(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        trio = loaded_trio()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        trio.lowlevel.spawn_system_task(self._run, function, context=copy_context())

    async def _run(self, function: Callable[[], Awaitable[None]]) -> None:
        try:
            with self._scope:
                await function()
        finally:
            self._ended.set()

    def cancel(self) -> None:
        self._scope.cancel()

    async def wait(self) -> None:
        await self._ended.wait()


class _AsyncioWakeUp:
    def __init__(self) -> None:
        self._future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def set(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def wait(self) -> None:
        await self._future


def wake_up() -> WakeUp:
    """Return an event that one task can wait for once; it costs a fifth of an `anyio.Event`."""
    return loaded_trio().Event() if in_trio() else _AsyncioWakeUp()


def current_task() -> object | None:
    """Return the caller's task, or None outside a task."""
    try:
        return loaded_trio().lowlevel.current_task() if in_trio() else asyncio.current_task()
    except RuntimeError:  # no event loop runs
        return None


def start(function: Callable[[], Coroutine[Any, Any, None]]) -> Background:
    """Start a background task in a copy of the caller's context. The caller owns the task."""
    return _TrioTask(function) if in_trio() else _AsyncioTask(function)


async def end(*tasks: Background) -> None:
    """Cancel tasks and return when all have ended, even if the caller is cancelled meanwhile.

    When closing by hand, only cancel them.
    """
    for task in tasks:
        task.cancel()
    if is_by_hand():
        return
    with anyio.CancelScope(shield=True):
        for task in tasks:
            await task.wait()
