"""The system's timers and random bytes, in a form that a simulation can replace.

A simulation replaces these functions where they are defined, in `time` and `os`
(`replication/testing/application/replacements.py`). So `time.monotonic()` needs nothing from here, and costs nothing.
But `from time import monotonic`, or a default argument `clock=time.monotonic`, would keep the real function. Such code
takes the function from this module, which looks it up at each call. `tests/architecture/test_system.py` checks that.

A simulation replaces `anyio.to_thread.run_sync` in the same way, so call it through its module.
"""

import os
import time


def monotonic() -> float:
    """Return `time.monotonic()`."""
    return time.monotonic()


def perf_counter() -> float:
    """Return `time.perf_counter()`."""
    return time.perf_counter()


def urandom(count: int) -> bytes:
    """Return `os.urandom(count)`."""
    return os.urandom(count)
