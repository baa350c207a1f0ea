"""Notices that a function uses the event loop while it runs.

What the loop decides is not stored, so a replay would decide otherwise. A wait on the loop shows in what the function
yields. But `asyncio.timeout` and `create_task` yield nothing, and a library may catch any error. So asyncio finds a
stand-in for its loop, which reports each use before it raises. trio has no loop to replace; there a timeout shows in
the deadline of the task.
"""

import asyncio
from collections.abc import Callable
from typing import Any

import anyio

from calliope.runtime.which_loop import in_trio

ONLY_THE_RUN = (
    "A workflow can await only the methods of its run: step, sleep, receive, child, gather and race. Do all else in a"
    " step"
)

_Loop: Any = asyncio.AbstractEventLoop  # the stand-in implements none of its methods, and asyncio demands this base


class NoEventLoop(_Loop):  # type: ignore[misc]
    """Runs work without an event loop.

    Args:
        refuse: notes why the function cannot go on, and returns the error to raise in it.
    """

    def __init__(self, refuse: Callable[[str], Exception]) -> None:
        self._refuse = refuse

    def run(self, work: Callable[[], None]) -> None:
        """Call a function in place of the running loop."""
        deadline = anyio.current_effective_deadline() if in_trio() else None
        loop = asyncio._get_running_loop()  # noqa: SLF001 - documented, for other event loops
        asyncio._set_running_loop(self)  # noqa: SLF001 - likewise
        try:
            work()
        finally:
            asyncio._set_running_loop(loop)  # noqa: SLF001 - likewise
        if deadline is not None and deadline != anyio.current_effective_deadline():
            self._refuse(f"the function uses a cancel scope. {ONLY_THE_RUN}")

    def _used(self, *_: Any, **__: Any) -> Any:
        raise self._refuse(f"the function uses the event loop. {ONLY_THE_RUN}")

    time = create_task = create_future = call_soon = call_at = call_later = run_in_executor = _used
    get_debug = get_task_factory = getaddrinfo = create_connection = subprocess_exec = subprocess_shell = _used
