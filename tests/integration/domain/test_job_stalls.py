"""A stall of a journal on a server does not let a second scheduler begin a run that is under way."""

import asyncio
from contextlib import AsyncExitStack, contextmanager
from datetime import UTC, datetime

import psycopg
import pytest

from calliope import Journal
from calliope.domain import Once, Scheduler
from tests.helpers import nats, postgres

LEASE_SECONDS = 6


@contextmanager
def on_postgres():
    @contextmanager
    def stalled():
        with psycopg.connect(url) as other:
            other.execute(f"SELECT FROM {schema}.journal FOR UPDATE")
            yield

    with postgres.server() as url:
        yield postgres.url_of_schema(url, schema := postgres.new_schema()), stalled


@contextmanager
def on_nats():
    @contextmanager
    def stalled():
        server.pause()
        try:
            yield
        finally:
            server.resume()

    with nats.own_server() as server:
        yield nats.url_of_journal(server.url, nats.new_journal()), stalled


@pytest.mark.soak
@pytest.mark.parametrize("place", [on_postgres, on_nats])
def test_a_stall_of_the_server_does_not_run_a_living_job_twice(place):
    async def runs_on(url, stalled):
        runs, begun = [], asyncio.Semaphore(0)

        async def bill(run):
            runs.append(run.job_id)
            begun.release()
            await asyncio.Event().wait()

        async with asyncio.timeout(120), AsyncExitStack() as stack:
            for _ in range(4):
                journal = await stack.enter_async_context(Journal.open(url))
                scheduler = Scheduler(journal, "office", {"bill": bill}, lease_seconds=LEASE_SECONDS, stop_seconds=0.1)
                await stack.enter_async_context(scheduler.running())
            for job_id in "abcdef":
                await scheduler.schedule(job_id, "bill", Once(datetime.now(UTC)))
                await begun.acquire()
            with stalled():
                await asyncio.sleep(LEASE_SECONDS + 2)
            await asyncio.sleep(LEASE_SECONDS)
            return "".join(runs)

    with place() as (url, stalled):
        assert asyncio.run(runs_on(url, stalled)) == "abcdef"
