"""`with_grace`: cancel a user's function once, as asyncio does, and for good after a grace period.

Workers run in cancel scopes of anyio, which repeat a cancellation at each wait. A function could then not release its
lock in `finally`. So the function gets a task of its own, outside these scopes. Its caller receives the cancellation
in its place, and raises it whatever the function makes of it.

`Task.cancel` alone would not do: it ignores anyio's shields, which protect commits and the wait for a thread. So a
cancel scope still chooses the moment, and the task shields itself as soon as that scope has cancelled it.

anyio has no public way to learn that moment: `cancel_called` is true while a shield still holds the cancellation back.
So the task overrides `Task.cancel`, and recognises its own scope by the reason in the message. If anyio changes this,
`tests/unit/domain/test_anyio_cancellation.py` fails.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from math import inf
from typing import Any

import anyio

from calliope.runtime.tasks.cancellation import note_ending
from calliope.runtime.which_loop import in_trio

CLEAN_UP_SECONDS_MAX = 5.0
"""How long a cancelled job, delivery or handler may take for its clean-up. Then each of its waits is cancelled."""

_REASON = "the worker cancels this call"

_logger = logging.getLogger(__name__)


async def with_grace[T](name: str, work: Callable[[], Awaitable[T]]) -> T:
    """Return the result of work that calls a user's function. `name` names it in the log.

    A cancelled caller waits until the work has ended. If a shield has kept a scope's cancellation from the work until
    its end, the caller gets its result or its error. On trio, the work is cancelled as any other code there.
    """
    if in_trio():
        return await work()
    call = _Call(name, work)
    try:
        await call.ended
    except asyncio.CancelledError:
        if await call.end():
            raise
    result: T = call.outcome()
    return result


def log_clean_up_error(error: BaseException) -> None:
    """Log an error that a cancellation takes precedence over. Its text could contain personal data."""
    _logger.info("a cancelled function raised %s, which does not count as a failure", type(error).__name__)


class _Call(asyncio.Task[None]):
    """The task of one call. It bypasses the loop's task factory, because it must see the calls of `cancel`.

    Attributes:
        ended: is done when the work has ended.
    """

    def __init__(self, name: str, work: Callable[[], Awaitable[Any]]) -> None:
        loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[None] = loop.create_future()
        self._title = name
        self._value: Any = None
        self._error: BaseException | None = None
        self._scope, self._shelter = anyio.CancelScope(), anyio.CancelScope()
        self._grace: asyncio.TimerHandle | None = None  # set when the work has got its cancellation
        super().__init__(self._run(work), loop=loop)

    async def _run(self, work: Callable[[], Awaitable[Any]]) -> None:
        with self._scope, self._shelter:
            try:
                self._value = await work()
            except BaseException as error:  # also `SystemExit`, which belongs to the caller
                self._error = error
        if not self.ended.done():
            self.ended.set_result(None)

    def outcome(self) -> Any:
        """Return the result of the work, or raise its error."""
        if self._error is None:
            return self._value
        try:
            raise self._error
        finally:
            self._error = None

    async def end(self) -> bool:
        """Pass the caller's cancellation on, and wait for the work. Return whether the caller must raise it."""
        if anyio.current_effective_deadline() == -inf:
            self._scope.cancel(_REASON)
        else:  # `Task.cancel` or `asyncio.timeout`, which ignore shields here too
            self._interrupt()
        with anyio.CancelScope(shield=True):
            while not self.done():
                try:
                    await asyncio.wait([self])
                except asyncio.CancelledError:
                    self._interrupt()
        if self._grace is not None:
            self._grace.cancel()
        elif not isinstance(self._error, asyncio.CancelledError):  # as from `anyio.from_thread.check_cancelled`
            return False
        if isinstance(self._error, SystemExit | KeyboardInterrupt):
            return False
        if isinstance(self._error, Exception):
            log_clean_up_error(self._error)
        self._error = None
        return True

    def cancel(self, msg: Any = None) -> bool:
        """See `Task.cancel`. The work's own timeouts call this too."""
        if self._grace is None and _REASON in str(msg):
            self._begin_grace()
            msg = None  # behind the shield, a task group of the work would take anyio's message for its own
        return super().cancel(msg)

    def _interrupt(self) -> None:
        if self._grace is None:
            self._begin_grace()
        self.cancel()

    def _begin_grace(self) -> None:
        note_ending(self)
        self._shelter.shield = True
        self._grace = self.get_loop().call_later(CLEAN_UP_SECONDS_MAX, self._end_grace)

    def _end_grace(self) -> None:
        _logger.warning(
            "%s has not ended %g seconds after its cancellation, so its clean-up is cancelled too",
            self._title,
            CLEAN_UP_SECONDS_MAX,
        )
        self._scope.cancel()
        self._shelter.shield = False
