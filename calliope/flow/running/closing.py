"""Closing at the end of a run: it closes everything and cannot be interrupted."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

import anyio

from calliope.flow.inlet import Inlet
from calliope.runtime.tasks.by_hand import is_by_hand


class Closeable(Protocol):
    """An inlet, or another object that must be closed."""

    async def aclose(self) -> None:
        """Close the object; further calls do nothing."""
        ...


async def close(*inlets: Closeable) -> None:
    """Close all inlets completely, even if the caller is cancelled or one of them fails.

    Raises:
        Exception: the first error, after all inlets are closed.
    """
    if is_by_hand():
        await _close_all(inlets)
        return
    with anyio.CancelScope(shield=True):
        await _close_all(inlets)


async def _close_all(inlets: tuple[Closeable, ...]) -> None:
    errors: list[BaseException] = []
    for inlet in inlets:
        try:
            await inlet.aclose()
        except Exception as error:
            errors.append(error)
        except asyncio.CancelledError as cancellation:  # no shield stops `Task.cancel`
            errors.insert(0, cancellation)
    if errors:
        raise errors[0]


@asynccontextmanager
async def opened[T](inlet: Inlet[T]) -> AsyncIterator[Inlet[T]]:
    """Close an inlet at the end of the block, however it ends; an error from the block takes precedence."""
    try:
        yield inlet
    except BaseException as error:
        try:
            await close(inlet)
        except Exception as second:
            error.add_note(f"closing the stream also failed: {second!r}")
        raise
    await close(inlet)
