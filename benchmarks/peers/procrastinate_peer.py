"""procrastinate: a task queue on PostgreSQL, with its asynchronous connector."""

import asyncio
import time
from importlib.metadata import version

import procrastinate

NAME = f"procrastinate {version('procrastinate')}: defer_async"
TARGET = None


def run_jobs(url: str, count: int, parallelism: int) -> float:
    """Defer jobs beside a running worker; return the CPU seconds until all have succeeded."""
    return asyncio.run(_run_jobs(url, count, parallelism))


async def _run_jobs(url: str, count: int, parallelism: int) -> float:
    app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=url))
    called, all_called = set[int](), asyncio.Event()

    @app.task(name="nothing")
    async def nothing(number: int) -> None:
        called.add(number)
        if len(called) == count:
            all_called.set()

    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        worker = asyncio.create_task(app.run_worker_async(concurrency=parallelism, install_signal_handlers=False))
        await asyncio.sleep(0.2)  # it has no signal that it has started
        began = time.process_time()
        for number in range(count):
            await nothing.defer_async(number=number)
        await all_called.wait()
        while await app.job_manager.list_jobs_async(status="doing"):  # noqa: ASYNC110 - it has no signal for that
            await asyncio.sleep(0.05)
        seconds = time.process_time() - began
        worker.cancel()
        await asyncio.wait([worker])
    return seconds
