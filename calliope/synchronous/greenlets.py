"""What a bridge does differently when gevent has patched `threading`.

A new "thread" is then only a greenlet. An event loop in it would count as running in all greenlets, so Django would
refuse every query. It would also go on in a forked child. So the loop gets a thread of the operating system. The
threads that the loop starts are greenlets in there, and the program's own greenlets are left as they are.
"""

import asyncio
import sys
import warnings
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any
from weakref import WeakKeyDictionary

lazy import gevent.event
lazy import greenlet


def has_gevent_threads() -> bool:
    """Return whether gevent has turned new threads into greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def warn_of_eventlet() -> None:
    """Warn if eventlet has turned new threads into greenlets. A program that never asks for the running loop works."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        warnings.warn(
            "Calliope does not support eventlet: its event loop now counts as running in every green thread, so Django"
            " refuses all queries. Use gevent or real threads",
            RuntimeWarning,
            stacklevel=2,
        )


def start_real_thread(run: Callable[[], None]) -> None:
    """Call a function in a new thread of the operating system, in which each greenlet has its own running loop."""

    def work() -> None:
        loops = WeakKeyDictionary[Any, asyncio.AbstractEventLoop | None]()

        def on_switch(_: str, greenlets: tuple[Any, Any]) -> None:
            left, entered = greenlets
            loops[left] = asyncio._get_running_loop()  # noqa: SLF001 - asyncio exports it for event loops
            asyncio._set_running_loop(loops.pop(entered, None))  # noqa: SLF001

        greenlet.settrace(on_switch)  # for this thread only
        try:
            run()
        finally:
            gevent.wait(timeout=1)  # lets the other greenlets close their files
            gevent.get_hub().destroy(destroy_loop=True)

    sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(work, ())


def wait_in_greenlet(future: Future[Any], timeout: float | None = None) -> None:
    """Let the other greenlets run until a real thread has completed a future, or the timeout has passed."""
    is_done = gevent.event.Event()
    with gevent.get_hub().loop.async_() as watcher:  # gevent's way to be woken by another thread
        watcher.start(is_done.set)
        waking = sys.modules["gevent.monkey"].get_original("_thread", "allocate_lock")()
        watchers = [watcher]

        def wake(_: object) -> None:
            with waking:
                for each in watchers:
                    each.send()

        try:
            future.add_done_callback(wake)
            is_done.wait(timeout)
        finally:
            with waking:
                watchers.clear()  # a closed watcher must not be woken
