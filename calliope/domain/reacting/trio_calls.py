"""Notices on trio that a user's function has absorbed its cancellation. `grace.py` does that on asyncio.

That the caller is cancelled when the function returns proves nothing: trio does not interrupt a thread or a shield, and
work that has ended there must not be repeated. trio keeps no record of the cancellations that it has delivered. So
this module passes the function's waits on, and looks at how each of them ends.
"""

from collections import deque
from collections.abc import Awaitable, Generator
from types import coroutine
from typing import Any

from calliope.runtime.which_loop import loaded_trio

CAUSES_MAX = 32
"""How many cancellations of one call are remembered. Only a clean-up's own timeouts can follow that of the caller."""


async def without_absorbing[T](call: Awaitable[T]) -> T:
    """Return the result of a call; if the caller's cancellation has reached it, raise that whatever the call does."""
    causes = deque[str](maxlen=CAUSES_MAX)
    try:
        result = await _noting_cancellations(call, causes)
    except Exception:
        await _raise_if_reached(causes)
        raise
    await _raise_if_reached(causes)
    return result


async def _raise_if_reached(causes: deque[str]) -> None:
    # The function's own timeouts, sleeps and nurseries cancel its waits too, but trio names other causes for those: a
    # deadline, or another task. So workers cancel with `cancel`, and never with a deadline.
    if causes and await _cause() in causes:
        await loaded_trio().lowlevel.checkpoint()


@coroutine
def _noting_cancellations[T](call: Awaitable[T], causes: deque[str]) -> Generator[Any, Any, T]:
    trio = loaded_trio()
    task = trio.lowlevel.current_task()
    steps, outcome, nurseries_before = call.__await__(), None, len(task.child_nurseries)
    while True:
        try:
            wait = steps.send(outcome)  # trio sends errors too, and throws nothing
        except StopIteration as end:
            result: T = end.value
            return result
        outcome = yield wait
        if isinstance(error := getattr(outcome, "error", None), trio.Cancelled):
            causes.append(str(error))
        # The wait for a cancelled nursery ends without an error: its tasks have got the cancellation.
        elif len(task.child_nurseries) > nurseries_before and (cause := (yield from _cause().__await__())):
            causes.append(cause)


async def _cause() -> str | None:
    """Return how trio describes the cancellation of the caller; None if it is not cancelled."""
    trio = loaded_trio()
    try:
        await trio.lowlevel.checkpoint_if_cancelled()
    except trio.Cancelled as cancelled:  # trio raises it again at the next wait
        return str(cancelled)
    return None
