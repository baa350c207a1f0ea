"""Submit many requests at once, so that they share commits and keep their order in the store."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import anyio

from calliope.errors import CalliopeError
from calliope.runtime.which_loop import in_trio


async def submitted_in_order(calls: Sequence[Callable[[], Awaitable[None]]], *, one_by_one: bool = False) -> None:
    """Start calls in order, wait for all of them, and raise the error of the first that failed.

    With `one_by_one`, each call ends before the next starts, and an error stops the sequence. Use this for stores
    that do not keep the order of concurrent requests.

    Cancellation cancels the calls that have not ended. The tasks are native asyncio tasks: for thousands of short
    calls, an anyio task group would take most of the time.
    """
    if one_by_one or in_trio():  # trio starts tasks in random order
        for call in calls:
            await call()
        return
    errors: dict[int, CalliopeError] = {}

    async def run(place: int, call: Callable[[], Awaitable[None]]) -> None:
        try:
            await call()
        except CalliopeError as error:
            errors[place] = error

    async with asyncio.TaskGroup() as tasks:
        for place, call in enumerate(calls):
            tasks.create_task(run(place, call))
    if errors:
        raise errors[min(errors)]


async def outcomes_of[T](calls: Sequence[Coroutine[Any, Any, T]]) -> list[T | Exception]:
    """Run coroutines at the same time; return the result or the error of each, in their order.

    Cancellation cancels the coroutines that have not ended.
    """
    if in_trio():
        return await _outcomes_in_trio(calls)
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, BaseException) and not isinstance(outcome, Exception):
            raise outcome
    return outcomes  # type: ignore[return-value] # the others have just been raised


async def results_of[T](calls: Sequence[Coroutine[Any, Any, T]]) -> list[T]:
    """Run coroutines at the same time, wait for all of them, and return their results or raise the first error."""
    results = []
    for outcome in await outcomes_of(calls):
        if isinstance(outcome, Exception):
            raise outcome
        results.append(outcome)
    return results


async def _outcomes_in_trio[T](calls: Sequence[Coroutine[Any, Any, T]]) -> list[T | Exception]:
    outcomes: dict[int, T | Exception] = {}

    async def run(place: int, call: Coroutine[Any, Any, T]) -> None:
        try:
            outcomes[place] = await call
        except Exception as error:
            outcomes[place] = error

    async with anyio.create_task_group() as tasks:
        for place, call in enumerate(calls):
            tasks.start_soon(run, place, call)
    return [outcomes[place] for place in range(len(calls))]
