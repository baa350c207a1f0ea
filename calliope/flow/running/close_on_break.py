"""Close the inlets behind a dropped iterator "by hand": without waiting.

A `break` out of `async for` does not notify the iterator. CPython drops the iterator at once, and this is the only
notice. So closing must happen in `__del__`, where `await` is impossible. Therefore we drive the closing coroutine
ourselves, in one step, under one rule.

Invariant: closing by hand never waits. An inlet that would normally wait for its background tasks only cancels them,
and each task closes the inlets it owns. Code that we do not control (the `finally` blocks of an async generator, an
inlet from other code) goes through `foreign`:

* On asyncio it starts immediately, as a task of its own, so that timeouts inside it belong to that task. Most such
  code never waits; then everything is closed before the statement after the loop. If it has to wait, it continues in
  that task. (asyncio calls this an eager task. "Extending asyncio" documents `_enter_task` and `_leave_task` for
  this purpose.)
* Trio cannot move a started coroutine into a task, so a system task closes it as soon as the event loop runs that
  task. Trio does the same with a dropped async generator.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import copy_context
from typing import Any

import anyio

from calliope.flow.inlet import Inlet
from calliope.runtime.tasks.by_hand import HAND
from calliope.runtime.which_loop import in_trio, in_trio_run, loaded_trio

_logger = logging.getLogger(__name__)
_tasks: set[asyncio.Task[None]] = set()  # asyncio itself keeps only weak references to tasks


def dropper() -> Callable[[Inlet[Any]], None]:
    """Return a function that closes an inlet of the current event loop without waiting, from any thread."""
    if in_trio():
        token = loaded_trio().lowlevel.current_trio_token()
        return lambda inlet: _drop_on_trio(token, inlet)
    loop = asyncio.get_running_loop()
    return lambda inlet: _drop_on_asyncio(loop, inlet)


def _drop_on_asyncio(loop: asyncio.AbstractEventLoop, inlet: Inlet[Any]) -> None:
    # The garbage collector may run in another thread. If the loop is closed, we can only close without it.
    if loop is _running_loop() or loop.is_closed():
        _close_by_hand(inlet)
    else:
        loop.call_soon_threadsafe(_close_by_hand, inlet)


def _drop_on_trio(token: Any, inlet: Inlet[Any]) -> None:
    if in_trio_run() and loaded_trio().lowlevel.current_trio_token() is token:
        _close_by_hand(inlet)
        return
    try:
        token.run_sync_soon(_close_by_hand, inlet)
    except loaded_trio().RunFinishedError:
        _close_by_hand(inlet)


def _close_by_hand(inlet: Inlet[Any]) -> None:
    before, HAND.is_busy = HAND.is_busy, True
    try:
        _first_step(_logged(inlet.aclose))
    finally:
        HAND.is_busy = before


def _first_step(coroutine: Coroutine[Any, Any, None]) -> None:
    with suppress(StopIteration):
        coroutine.send(None)
    coroutine.close()


async def foreign(close: Callable[[], Awaitable[None]]) -> None:
    """Await a close function that may wait; when closing by hand, start it and let a task finish it."""
    if not HAND.is_busy:
        await close()
        return
    HAND.is_busy = False  # code that we do not control may run its own streams
    try:
        _start_closing(close)
    finally:
        HAND.is_busy = True


def _start_closing(close: Callable[[], Awaitable[None]]) -> None:
    if in_trio_run():
        loaded_trio().lowlevel.spawn_system_task(_shielded, close, context=copy_context())
    elif (loop := _running_loop()) is not None:
        _start_eagerly(loop, close)
    else:
        _first_step(_logged(close))


def _start_eagerly(loop: asyncio.AbstractEventLoop, close: Callable[[], Awaitable[None]]) -> None:
    context, closing, current = copy_context(), _Started(_logged(close)), asyncio.current_task(loop)
    task = asyncio.Task(closing.rest(), loop=loop, context=context)  # an eager task factory would start it
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    if current is not None:
        asyncio._leave_task(loop, current)  # noqa: SLF001 - documented, see above
    asyncio._enter_task(loop, task)  # noqa: SLF001
    try:
        context.run(closing.start)
    finally:
        asyncio._leave_task(loop, task)  # noqa: SLF001
        if current is not None:
            asyncio._enter_task(loop, current)  # noqa: SLF001


def _running_loop() -> asyncio.AbstractEventLoop | None:
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


async def _shielded(close: Callable[[], Awaitable[None]]) -> None:
    with anyio.CancelScope(shield=True):
        await _logged(close)


async def _logged(close: Callable[[], Awaitable[None]]) -> None:
    try:
        await close()
    except Exception:
        _logger.exception("closing a stream after a break failed")


class _Started:
    """A coroutine whose first step runs at once; the remaining steps, if any, run in a task."""

    def __init__(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._coroutine = coroutine
        self._waiting_for: Any = None
        self._ended = False

    def start(self) -> None:
        self._step(self._coroutine.send, None)

    def _step(self, step: Callable[[Any], Any], value: Any) -> None:
        try:
            self._waiting_for = step(value)
        except StopIteration:
            self._ended = True

    async def rest(self) -> None:
        await self

    def __await__(self) -> Generator[Any, Any]:
        while not self._ended:
            try:
                sent = yield self._waiting_for
            except BaseException as error:
                self._step(self._coroutine.throw, error)
            else:
                self._step(self._coroutine.send, sent)
