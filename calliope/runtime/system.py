"""The system's timers, random bytes and worker threads, in a form that a simulation can replace.

A simulation replaces these functions where they are defined, in `time`, `os` and `anyio.to_thread`
(`replication/testing/application/replacements.py`). So `time.monotonic()` needs nothing from here, and costs nothing.
But `from time import monotonic`, or a default argument `clock=time.monotonic`, would keep the real function. Such code
takes the function from this module, which looks it up at each call. `tests/architecture/test_system.py` checks that.
"""

import os
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar, TypeVarTuple

import anyio.to_thread

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


def monotonic() -> float:
    """Return `time.monotonic()`."""
    return time.monotonic()


def perf_counter() -> float:
    """Return `time.perf_counter()`."""
    return time.perf_counter()


def urandom(count: int) -> bytes:
    """Return `os.urandom(count)`."""
    return os.urandom(count)


def run_sync(function: Callable[[*Arguments], T], *arguments: *Arguments) -> Awaitable[T]:
    """Call a function in a worker thread, with `anyio.to_thread.run_sync`."""
    return anyio.to_thread.run_sync(function, *arguments)
