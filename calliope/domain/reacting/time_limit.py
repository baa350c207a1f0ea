"""`attempt`: calls the function of a job or a step, and cancels it after `timeout_seconds`."""

import logging
from collections.abc import Awaitable, Callable

import anyio

from calliope.domain.reacting.grace import with_grace
from calliope.domain.reacting.user_calls import finish
from calliope.flow import Clock


async def attempt(
    name: str, function: Callable[[], object], seconds: float | None, clock: Clock, logger: logging.Logger
) -> TimeoutError | None:
    """Call a function with `with_grace`, and raise its error. `name` names it in the log.

    If the time limit has ended the call, return the error for that. It is not raised, because a `TimeoutError` of the
    function itself is an outage.
    """

    def work() -> Awaitable[None]:
        return finish(function())

    if seconds is None:
        await with_grace(name, work)
        return None
    call, error = anyio.CancelScope(), None

    async def cancel_late() -> None:
        await clock.sleep(seconds)
        call.cancel()
        await clock.sleep(seconds)
        logger.warning(
            "%s was cancelled after timeout_seconds (%g), but its function has not returned."
            " A function in a thread cannot be interrupted; give its own calls a timeout",
            name,
            seconds,
        )

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cancel_late)
        try:
            with call:
                await with_grace(name, work)
        except Exception as raised:  # the task group would wrap it
            error = raised
        tasks.cancel_scope.cancel()
    if error is not None:
        raise error
    if call.cancelled_caught:
        return TimeoutError(f"the attempt took longer than timeout_seconds ({seconds:g})")
    return None
