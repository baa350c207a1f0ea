"""Cancel the code in an `async with` block when a task that runs next to it has failed.

A cancel scope would do the same, but the task that entered it must also leave it. Fixtures of pytest-asyncio, and
services with `start` and `stop` methods, leave a block in another task. So on asyncio, we cancel the task that
entered the block natively, as `asyncio.TaskGroup` and `asyncio.timeout` do. Trio's own tools always leave a block in
the task that entered it.
"""

import asyncio
import logging
from typing import Protocol, cast

import anyio
from anyio.lowlevel import checkpoint_if_cancelled

from calliope.runtime.which_loop import in_trio

_log = logging.getLogger(__name__)


class Block(Protocol):
    """An entered block; create it inside the block."""

    def cancel(self, error: BaseException) -> None:
        """Cancel the code in the block because of an error; after `leave`, do nothing.

        If the task that entered the block has ended, the error is logged, because it is raised only at the end.
        """
        ...

    async def leave(self, error: BaseException | None) -> bool:
        """Leave the block with the error that ended it; call this only once.

        Returns:
            Whether the error is only the cancellation that `cancel` requested: then the error ends here.
        """
        ...


def entered_block() -> Block:
    """Return the block that the caller has just entered."""
    return _TrioBlock() if in_trio() else _AsyncioBlock()


class _AsyncioBlock:
    def __init__(self) -> None:
        self._task = cast("asyncio.Task[object]", asyncio.current_task())
        self._cancelling_before = self._task.cancelling()
        self._is_cancelled = False
        self._is_left = False

    def cancel(self, error: BaseException) -> None:
        if self._is_cancelled or self._is_left:
            return
        if self._task.done():
            _log.error("a background task has failed; its block will raise the error when it ends", exc_info=error)
        else:
            self._is_cancelled = True
            self._task.cancel()

    async def leave(self, error: BaseException | None) -> bool:
        self._is_left = True
        if not self._is_cancelled or asyncio.current_task() is not self._task:
            return False
        if not isinstance(error, asyncio.CancelledError):
            await self._cancellation()  # the block ended before the cancellation reached it
        if self._task.uncancel() <= self._cancelling_before:
            return isinstance(error, asyncio.CancelledError)
        await checkpoint_if_cancelled()  # if an anyio scope was cancelled too, raises that cancellation
        return False

    async def _cancellation(self) -> None:
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if self._task.cancelling() > self._cancelling_before + 1:
                raise


class _TrioBlock:
    def __init__(self) -> None:
        self._scope = anyio.CancelScope()
        self._scope.__enter__()

    def cancel(self, error: BaseException) -> None:
        self._scope.cancel()

    async def leave(self, error: BaseException | None) -> bool:
        return bool(self._scope.__exit__(type(error) if error else None, error, error.__traceback__ if error else None))
