"""Notice a cancellation that a user's function has absorbed, or has replaced with an error.

asyncio cancels a task only once. A library's own timeout can drop that cancellation if its result arrives at
the same moment, and a rollback that fails raises its own error instead. A stream would then go on for ever.

Two simpler ways fail. A cancel scope repeats the cancellation at each wait, so it cuts off a clean-up that waits.
`Task.cancelling()` also stays raised after a timeout of an older library, or a failure in an `asyncio.TaskGroup`. So
we remember which of our own tasks we have cancelled. In a caller's task, only the causes of an error can tell.
"""

import asyncio
from collections.abc import Iterator

import anyio
from anyio.lowlevel import checkpoint_if_cancelled

ending: set[asyncio.Task[None]] = set()
"""The tasks that their owner has cancelled, until they end. It is mostly empty, so hot loops test it before a call."""


def note_ending(task: asyncio.Task[None]) -> None:
    """Remember that the owner of a task has cancelled it."""
    if task not in ending:
        ending.add(task)
        task.add_done_callback(ending.discard)


def is_ending() -> bool:
    """Return whether the owner of the caller's task has cancelled it."""
    return bool(ending) and _asyncio_task() in ending


def cancellations() -> int:
    """Return how many requests to cancel the caller's task are open; 0 on trio."""
    task = _asyncio_task()
    return 0 if task is None else task.cancelling()


def follows_cancellation(error: BaseException) -> bool:
    """Return whether an error was raised while a cancellation was handled."""
    return any(isinstance(each, anyio.get_cancelled_exc_class()) for each in _chain(error))


class CancellationWatch:
    """Notices the cancellations that arrive after its creation. So a stream can run in the clean-up of a task."""

    __slots__ = ("_cleaning_up",)

    def __init__(self) -> None:
        self._cleaning_up = _asyncio_task() if is_ending() else None

    def check(self) -> None:
        """Raise the owner's cancellation again, after a user's function has returned."""
        if self._is_cancelled():
            raise asyncio.CancelledError

    async def is_replaced_by(self, error: Exception, cancellations_before: int) -> bool:
        """Return whether an error stands for a cancellation, so that no further attempt may follow.

        Args:
            error: the error of a call.
            cancellations_before: what `cancellations` returned before that call.
        """
        await checkpoint_if_cancelled()  # a cancel scope can simply raise its cancellation again
        if self._is_cancelled():
            return True
        # Older timeout helpers cancel their own task and never call `uncancel`. They raise `TimeoutError`.
        return (
            cancellations() > cancellations_before
            and follows_cancellation(error)
            and not any(isinstance(each, TimeoutError) for each in _chain(error))
        )

    def _is_cancelled(self) -> bool:
        task = _asyncio_task()
        return task in ending and task is not self._cleaning_up


def _asyncio_task() -> asyncio.Task[object] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # trio
        return None


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an error and those during whose handling it was raised, even if `from None` hides them."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__context__
