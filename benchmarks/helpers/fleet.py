"""Runs many workers in a few processes. Each worker makes one call after another, as a synchronous web worker does."""

import asyncio
import multiprocessing
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractAsyncContextManager, contextmanager
from itertools import count
from threading import Barrier
from typing import NamedTuple

Call = Callable[[int], Awaitable[object]]
"""Writes one event durably. Its argument counts the worker's calls, from 1."""

Worker = Callable[[], AbstractAsyncContextManager[Call]]
"""Opens a worker with its own connections and its own stream. It must be picklable."""

WARM_UP_CALLS = 7
"""psycopg prepares a statement at its sixth use."""

LEAD_SHARE = 0.2
"""All workers run for this share of the measured time before it begins."""

PATIENCE_SECONDS = 300

_all_ready: Barrier


class Outcome(NamedTuple):
    """The calls of all workers that ended in the measured time, and the longest wait of a call that reached into it."""

    calls_per_second: float
    longest_wait_milliseconds: float


@contextmanager
def fleet(processes: int, seconds: float) -> Iterator[Callable[[Worker, int], Outcome]]:
    """Yield a function that measures a number of workers for so many seconds."""

    def measure(worker: Worker, worker_count: int) -> Outcome:
        asyncio.run(_create_tables(worker))
        shares = [len(range(first, worker_count, processes)) for first in range(processes)]
        runs = [pool.submit(_run, worker, share, seconds) for share in shares]
        calls = [call for run in runs for call in run.result() if call[1] >= 0]
        ended = sum([end < seconds for _, end in calls])
        if not ended:
            raise RuntimeError(f"no call ended within {seconds:g} s; measure for longer")
        return Outcome(ended / seconds, 1000 * max([end - start for start, end in calls]))

    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(processes, context, _keep, (context.Barrier(processes),)) as pool:
        yield measure


async def _create_tables(worker: Worker) -> None:
    async with worker():
        pass


def _keep(all_ready: Barrier) -> None:
    global _all_ready  # a process can only inherit a barrier
    _all_ready = all_ready


def _run(worker: Worker, worker_count: int, seconds: float) -> list[tuple[float, float]]:
    try:
        return asyncio.run(_calls(worker, worker_count, seconds))
    except BaseException:
        _all_ready.abort()
        raise


async def _calls(worker: Worker, worker_count: int, seconds: float) -> list[tuple[float, float]]:
    """Return the start and the end of each call, in seconds after the measured time began."""
    calls: list[tuple[float, float]] = []
    together = asyncio.Barrier(worker_count + 1)

    async def work() -> None:
        async with worker() as call:
            for number in range(1, WARM_UP_CALLS + 1):
                await call(number)
            await together.wait()  # all workers of this process are ready
            await together.wait()  # so are the other processes
            numbers = count(WARM_UP_CALLS + 1)
            while (start := time.monotonic() - zero) < seconds:
                await call(next(numbers))
                calls.append((start, time.monotonic() - zero))

    async with asyncio.TaskGroup() as tasks:
        for _ in range(worker_count):
            tasks.create_task(work())
        await together.wait()
        await asyncio.to_thread(_all_ready.wait, PATIENCE_SECONDS)
        zero = time.monotonic() + LEAD_SHARE * seconds
        await together.wait()
    return calls
