"""Finds the hypercorn worker that runs in this event loop.

Its workers handle no signal, and ASGI gives an application no access to its server. So this module looks for the
coroutine that serves. The `context` of that coroutine has two events: `terminate` asks it to stop, and `terminated`
says that it stops.
"""

import sys
from typing import Any

import anyio


class HypercornWorker:
    """A running `worker_serve` of hypercorn, on asyncio or Trio."""

    def __init__(self, serving: Any) -> None:
        self._serving = serving

    @property
    def has_ended(self) -> bool:
        """Whether it has returned."""
        return self._serving.cr_frame is None

    def is_stopping(self) -> bool:
        """Return whether it has stopped accepting requests."""
        context = self._context()
        return self.has_ended or (context is not None and bool(context.terminated.is_set()))

    async def stop(self) -> None:
        """Ask it to finish its requests and to end its lifespan."""
        while (context := self._context()) is None:  # it gets one when the lifespan has started
            if self.has_ended:
                return
            await anyio.sleep(0.01)
        await context.terminate.set()

    def _context(self) -> Any:
        return None if self.has_ended else self._serving.cr_frame.f_locals.get("context")


def hypercorn_worker() -> HypercornWorker | None:
    """Return the worker of this event loop, or None. This looks at every task."""
    for task in anyio.get_running_tasks() if "hypercorn" in sys.modules else ():
        awaited: Any = task.coro
        while (frame := getattr(awaited, "cr_frame", None)) is not None:
            if frame.f_code.co_name == "worker_serve" and frame.f_globals["__name__"].startswith("hypercorn."):
                return HypercornWorker(awaited)
            awaited = awaited.cr_await
    return None
