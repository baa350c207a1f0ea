"""What a worker does when a service is deployed for the first time. Several processes run each function together."""

import asyncio
import traceback
from concurrent.futures import ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Annotated

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from calliope.personal import Personal
from tests.integration.forkserver import FORKING

WORKERS = 4
PATIENCE_SECONDS = 120


@dataclass
class Started:
    worker: int


@dataclass
class Registered:
    customer_id: str
    email: Annotated[str, Personal("customer_id")]


async def write(worker, url):
    """Return the journal's id, and the number of the worker's event."""
    async with Journal.open(url) as journal:
        reply = await journal.event_stream("starts", Started).persist(Started(worker))
        return journal.store.journal_id, reply.sequence_number


async def register(worker, url, keys):
    async with Journal.open(url, keys=keys) as journal:
        await journal.event_stream("customers", Registered).persist(Registered("17", f"{worker}@example.org"))


async def archive(worker, url, to):
    """Write to a stream that all workers archive. Return how many of its own events the worker can read."""
    async with Journal.open(url, archive=to) as journal:
        starts = journal.event_stream("starts", Started)
        for _ in range(2):
            for _ in range(3):
                await starts.persist(Started(worker))
            await journal.archive(prefix="starts")
        return (await starts.query().run_collect()).count(Started(worker))


async def project(worker, url, path):
    """Return how often the view contains the worker's event."""
    async with SqlView(path, "CREATE TABLE IF NOT EXISTS start (worker INTEGER)") as view, Journal.open(url) as journal:
        projection = Projection("starts", journal, view)

        @projection.on(Started)
        def started(record, rows):
            rows.write("INSERT INTO start VALUES (:worker)", worker=record.data.worker)

        async with projection.running():
            reply = await journal.event_stream("starts", Started).persist(Started(worker))
            await projection.wait_for(reply.position)
        return len(await view.fetch("SELECT * FROM start WHERE worker = :worker", worker=worker))


@contextmanager
def workers():
    """Provide a function that runs one of the functions above in all processes at once, and returns their results."""
    with FORKING.Manager() as manager, ProcessPoolExecutor(WORKERS, FORKING) as pool:
        barrier = manager.Barrier(WORKERS, timeout=PATIENCE_SECONDS)

        def together(work, *arguments):
            runs = [pool.submit(_run, barrier, work, worker, *arguments) for worker in range(WORKERS)]
            wait(runs)
            return [run.result() for run in runs]

        yield together


def _run(barrier, work, *arguments):
    barrier.wait()
    try:
        return asyncio.run(asyncio.wait_for(work(*arguments), PATIENCE_SECONDS))
    except Exception:  # not every error can be sent to another process
        raise AssertionError(traceback.format_exc()) from None
