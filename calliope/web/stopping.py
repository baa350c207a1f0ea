"""Ends long responses when the server is told to stop.

ASGI has no message for that moment. uvicorn waits for all open responses before it ends the lifespan, so one open feed
would keep it running for ever. This module therefore puts itself in front of the server's signal handlers.
uvicorn also stops without a signal, such as after gunicorn's `--max-requests`, and hypercorn's workers get none. So
this module watches these servers too.
"""

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from types import FrameType
from typing import Any

import anyio
from anyio.lowlevel import RunVar, current_token

from calliope.web.hypercorn import HypercornWorker, hypercorn_worker

LOOKING_SECONDS = 0.5
"""How often to look whether the server stops, while a long response is open."""


class _Stop:
    """Whether a server was told to stop, and the blocks to cancel then. It ends when the server resets its handlers."""

    def __init__(self, is_stopping: Callable[[], bool] | None) -> None:
        self.is_requested = False
        self.cancels: set[Callable[[], object]] = set()
        self._is_stopping = is_stopping
        self._is_watching = False

    def request(self) -> None:
        self.is_requested = True
        for cancel in list(self.cancels):
            cancel()

    def watch(self) -> None:
        """Look at the server now, and again as long as there are blocks."""
        if self._is_stopping is not None and not self._is_watching:
            self._look(self._is_stopping)

    def _look(self, is_stopping: Callable[[], bool]) -> None:
        if is_stopping():
            self.request()
        self._is_watching = bool(self.cancels) and not self.is_requested
        if self._is_watching:
            asyncio.get_running_loop().call_later(LOOKING_SECONDS, self._look, is_stopping)


class _Handler:
    def __init__(self, stop: _Stop, of_server: Callable[[int, FrameType | None], object]) -> None:
        self.stop = stop
        self._of_server = of_server

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self.stop.request()
        self._of_server(number, frame)


_hypercorn = RunVar[tuple[HypercornWorker, _Stop]]("hypercorn")


def _stop_of_hypercorn() -> _Stop | None:
    known = _hypercorn.get(None)
    if known is None or known[0].has_ended:
        if (worker := hypercorn_worker()) is None:
            return None
        # On Trio, hypercorn itself cancels the responses after its `--graceful-timeout`.
        is_asyncio = isinstance(current_token().native_token, asyncio.AbstractEventLoop)
        _hypercorn.set(known := (worker, _Stop(worker.is_stopping if is_asyncio else None)))
    return known[1]


def _is_uvicorn_stopping(server: Any) -> bool:
    listeners = getattr(server, "servers", ())  # none during the lifespan's start
    return bool(server.should_exit or (listeners and not any(each.is_serving() for each in listeners)))


def _watched_stop() -> _Stop:
    handler = signal.getsignal(signal.SIGTERM)
    if isinstance(handler, _Handler):
        return handler.stop
    if (stop := _stop_of_hypercorn()) is not None:
        return stop
    server = getattr(handler, "__self__", None)
    stop = _Stop(partial(_is_uvicorn_stopping, server) if hasattr(server, "should_exit") else None)
    # Without a handler, SIGTERM ends the process anyway. Only the main thread can set handlers.
    if callable(handler) and threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            if callable(of_server := signal.getsignal(number)):
                signal.signal(number, _Handler(stop, of_server))
    return stop


@contextmanager
def until_stopped() -> Iterator[anyio.CancelScope]:
    """Cancel a block when the server begins to stop, such as at SIGTERM, or at once if it already has.

    Put it around the loop of a WebSocket or of another long response. The code after the block then runs, and
    `cancelled_caught` of the yielded scope is true. The server must run in the main thread, as it normally does.
    """
    stop = _watched_stop()
    loop: Any = current_token().native_token
    soon = getattr(loop, "call_soon_threadsafe", None) or loop.run_sync_soon  # asyncio or Trio
    with anyio.CancelScope() as scope:
        cancel = partial(soon, scope.cancel)  # a signal handler can interrupt the event loop anywhere
        stop.cancels.add(cancel)
        try:
            stop.watch()
            if stop.is_requested:
                scope.cancel()
            yield scope
        finally:
            stop.cancels.discard(cancel)


async def stop_server() -> bool:
    """Ask the server in this process to stop gracefully. Return False if there is none that can be asked."""
    if (worker := hypercorn_worker()) is not None:
        await worker.stop()
        return True
    is_handled = callable(signal.getsignal(signal.SIGTERM))
    if is_handled:
        signal.raise_signal(signal.SIGTERM)
    return is_handled
