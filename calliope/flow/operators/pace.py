"""Fairness: a stream that never waits regularly lets other tasks run.

A fold over a range never suspends by itself: until its end, no other task could run or cancel it. Therefore sources
of ready elements check the time once per chunk, and pause when the streams of this thread have run for
`SLICE_SECONDS` without a pause. A check costs about 50 ns per chunk, a pause some microseconds per millisecond.
"""

import time
from threading import local

from anyio.lowlevel import checkpoint

SLICE_SECONDS = 0.001
"""How long the streams of one thread may run before other tasks get their turn."""


class _Pace(local):
    due = 0.0


_pace = _Pace()


async def give_way() -> None:
    """Let other tasks run and a cancellation arrive, if the last pause was more than a millisecond ago."""
    if time.perf_counter() < _pace.due:
        return
    await checkpoint()
    _pace.due = time.perf_counter() + SLICE_SECONDS


def end_slice() -> None:
    """Let the next check of this thread pause. A simulation calls this when it replaces or restores the clock."""
    _pace.due = 0.0
