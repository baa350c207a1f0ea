"""`Activity`: tells a host, such as a hub, whether the followers that it has started are working.

The journal cannot tell: a handler that is slow, or that waits for a service, writes nothing.
"""

from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any


class Activity:
    """Counts the calls of `counted` functions.

    Attributes:
        running: how many are running.
        ended: how many have ended.
    """

    def __init__(self) -> None:
        self.running = self.ended = 0

    def watch(self) -> None:
        """Count the calls of this task from now on, and of the tasks that it starts."""
        _watching.set(self)


_watching: ContextVar[Activity | None] = ContextVar("calliope_activity", default=None)


def counted[**P, T](work: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Mark a function as work. It must not wait for new events, or the host would never find it idle."""

    @wraps(work)
    async def call(*arguments: P.args, **options: P.kwargs) -> T:
        if (activity := _watching.get()) is None:
            return await work(*arguments, **options)
        activity.running += 1
        try:
            return await work(*arguments, **options)
        finally:
            activity.running -= 1
            activity.ended += 1

    return call
