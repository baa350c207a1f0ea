"""Waits for something that no event announces. Each wait has a bound, so a test fails instead of hanging.

Where the product can tell, ask it instead: a live query, `wait_until` of a replicator, `wait_for` of a projection.
"""

import time
from collections.abc import Callable
from inspect import isawaitable

import anyio

PATIENCE_SECONDS = 120.0
"""So long that a busy machine never decides a test."""

PAUSE_SECONDS = 0.01


async def until(
    condition: Callable[[], object], *, seconds: float = PATIENCE_SECONDS, pause: float = PAUSE_SECONDS
) -> None:
    """Wait until a condition is true, or raise `TimeoutError`. The condition may be asynchronous."""
    with anyio.fail_after(seconds):
        while not (await result if isawaitable(result := condition()) else result):  # noqa: ASYNC110
            await anyio.sleep(pause)


def block_until(
    condition: Callable[[], object], *, seconds: float = PATIENCE_SECONDS, pause: float = PAUSE_SECONDS
) -> None:
    """Like `until`, for code without an event loop."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the condition is still false after {seconds:g} seconds")
        time.sleep(pause)


def eventually(check: Callable[[], object], *, seconds: float = PATIENCE_SECONDS, pause: float = 0.2) -> None:
    """Like `block_until`, for a function with assertions. If they never pass, raise the last one that failed."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(pause)
        else:
            return
