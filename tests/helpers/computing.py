"""Keeps the event loop busy during a block. The task computes until the block ends, so no timing decides a test."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import anyio.lowlevel

from tests.helpers.waiting import PATIENCE_SECONDS


@asynccontextmanager
async def computing(turn_seconds: float = 0.001) -> AsyncIterator[None]:
    """Run a task that yields after each turn of this length. Raise `TimeoutError` if the block starves."""

    async def compute() -> None:
        while True:
            end = time.perf_counter() + turn_seconds
            while time.perf_counter() < end:
                pass
            await anyio.lowlevel.checkpoint()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(compute)
        with anyio.fail_after(PATIENCE_SECONDS):
            yield
        tasks.cancel_scope.cancel()
