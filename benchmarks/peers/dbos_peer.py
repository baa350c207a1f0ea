"""DBOS: durable workflows on PostgreSQL or SQLite. A job is a workflow without steps in a queue."""

import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from importlib.metadata import version

from dbos import DBOS

NAME = f"DBOS {version('dbos')}: enqueue"
TARGET = 1.0
WORKFLOWS_NAME = f"DBOS {version('dbos')}: an async workflow"


def run_jobs(url: str, count: int, parallelism: int) -> float:
    """Enqueue workflows beside a running worker; return the CPU seconds until all have succeeded."""
    called, all_called = set[int](), threading.Event()
    DBOS(config={"name": "billing", "system_database_url": url, "log_level": "ERROR"})

    @DBOS.workflow(name="nothing")
    def nothing(number: int) -> None:
        called.add(number)
        if len(called) == count:
            all_called.set()

    try:
        DBOS.launch()
        # It takes at most `parallelism` workflows at each poll, so its default of a second would take minutes.
        queue = DBOS.register_queue("jobs", worker_concurrency=parallelism, polling_interval_sec=0.1)
        began = time.process_time()
        for number in range(count):
            queue.enqueue(nothing, number)
        all_called.wait()
        while DBOS.list_workflows(status="PENDING", limit=1):
            time.sleep(0.05)
        return time.process_time() - began
    finally:
        DBOS.destroy(destroy_registry=True)


@asynccontextmanager
async def counting_worker(url: str) -> AsyncIterator[Callable[[int], Awaitable[int]]]:
    """Launch DBOS, and yield a workflow that counts to its argument, with one step for each number."""
    DBOS(config={"name": "speed", "system_database_url": url, "log_level": "ERROR"})

    @DBOS.step(name="add_one")
    async def add_one(number: int) -> int:
        return number + 1

    @DBOS.workflow(name="count")
    async def count(steps: int) -> int:
        number = 0
        while number < steps:
            number = await add_one(number)
        return number

    try:
        DBOS.launch()
        yield count
    finally:
        DBOS.destroy(destroy_registry=True)
