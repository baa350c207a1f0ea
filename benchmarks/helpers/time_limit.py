"""Ends a benchmark that takes far too long, so that the next one can run."""

import multiprocessing
import signal
from collections.abc import Iterator
from contextlib import contextmanager

CLEANUP_SECONDS = 15.0
"""How long an interrupted benchmark may take to stop its servers before it is interrupted again."""


class _Interrupt(KeyboardInterrupt):
    """An event loop passes this on to its caller. Another exception would end only the task that is running."""


@contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Interrupt the block after some time, and kill the workers that it has started. Use it in the main thread.

    Raises:
        TimeoutError: the block was interrupted; the cause shows where.
    """
    others, is_over = set(multiprocessing.active_children()), False

    def interrupt(*_: object) -> None:
        nonlocal is_over
        is_over = True
        for worker in set(multiprocessing.active_children()) - others:  # the cleanup would wait for them
            worker.kill()
        raise _Interrupt

    handler = signal.signal(signal.SIGALRM, interrupt)
    timer = signal.setitimer(signal.ITIMER_REAL, seconds, CLEANUP_SECONDS)
    cause = None
    try:
        yield
    except BaseException as error:
        if not is_over:
            raise
        cause = error
    finally:
        signal.setitimer(signal.ITIMER_REAL, *timer)
        signal.signal(signal.SIGALRM, handler)
    if is_over:
        raise TimeoutError(f"it took more than {seconds:g} s") from cause
