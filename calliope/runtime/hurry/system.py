"""What this folder asks of the interpreter and the operating system."""

import sys
import time
from importlib import import_module
from typing import Any


def threads_compete() -> bool:
    """Return whether threads wait for a GIL. A simulation, which has no threads, replaces this function."""
    is_gil_enabled = getattr(sys, "_is_gil_enabled", None)
    return is_gil_enabled is None or bool(is_gil_enabled())


def unpatched(module: str, name: str) -> Any:
    """Return a function of the standard library as it was before gevent patched it: a greenlet releases no GIL."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(import_module(module), name) if monkey is None else monkey.get_original(module, name)


class CpuShare:
    """Measures how much of a core the process and the calling thread use."""

    def __init__(self) -> None:
        self._began = time.monotonic(), time.process_time(), time.thread_time()

    def restart(self) -> tuple[float, float]:
        """Return the shares of the process and of this thread since the last call; 1 is a whole core."""
        before, self._began = self._began, (time.monotonic(), time.process_time(), time.thread_time())
        seconds = max(self._began[0] - before[0], 1e-6)  # the clock of Windows stands still for milliseconds
        return (self._began[1] - before[1]) / seconds, (self._began[2] - before[2]) / seconds
