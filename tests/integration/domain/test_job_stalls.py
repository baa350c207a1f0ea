"""A stall of a journal on a server does not let a second scheduler begin a run that is under way."""

import asyncio
import time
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


class HeldClock:
    """Its pauses end only while `goes` is set. That lets the runner be the last writer after a stall."""

    def __init__(self):
        self.goes = asyncio.Event()

    def now(self):
        return time.monotonic()

    async def sleep(self, seconds):
        await asyncio.sleep(seconds)
        await self.goes.wait()


@pytest.mark.soak
@pytest.mark.parametrize("place", [on_postgres, on_nats])
def test_a_stall_of_the_server_does_not_run_a_living_job_twice(place):
    async def runs_on(url, stalled):
        runs, begun, clock = [], asyncio.Event(), HeldClock()

        async def bill(run):
            runs.append(run.job_id)
            begun.set()
            await asyncio.Event().wait()

        async def start(**options):
            journal = await stack.enter_async_context(Journal.open(url))
            options |= {"lease_seconds": LEASE_SECONDS, "stop_seconds": 0.1}
            await stack.enter_async_context(Scheduler(journal, "office", {"bill": bill}, **options).running())
            return journal

        async with asyncio.timeout(120), AsyncExitStack() as stack:
            clock.goes.set()
            await Scheduler(await start(clock=clock), "office").schedule("june", "bill", Once(datetime.now(UTC)))
            await begun.wait()
            await start()
            await asyncio.sleep(LEASE_SECONDS / 2)  # the second scheduler sees a renewal
            clock.goes.clear()
            with stalled():
                await asyncio.sleep(LEASE_SECONDS + 1)
            await asyncio.sleep(1)
            clock.goes.set()
            await asyncio.sleep(LEASE_SECONDS / 2)
            return runs

    with place() as (url, stalled):
        assert asyncio.run(runs_on(url, stalled)) == ["june"]
