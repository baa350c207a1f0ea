"""A server with a thousand connections has descriptors that `select` refuses."""

import os
import resource
from contextlib import ExitStack
from dataclasses import dataclass

import anyio
import psycopg
import pytest

from calliope import Journal
from tests.integration.postgres.statements import PATIENCE_SECONDS

pytestmark = pytest.mark.anyio

END_OTHER_SESSIONS = """
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE pid != pg_backend_pid() AND backend_type = 'client backend'
"""


@dataclass
class Sold:
    number: int


@pytest.fixture(autouse=True)
def _without_low_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 2048), limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield


async def test_a_live_query_gets_the_events_of_another_worker_also_after_a_lost_connection(running, url, caplog):
    async def persist(number):
        async with Journal.open(url) as other:
            await other.event_stream("till", Sold).persist(Sold(number))

    async def answer(sold):
        number = sold.number
        if number == 1:
            with psycopg.connect(running.url, autocommit=True) as connection:
                connection.execute(END_OTHER_SESSIONS)
        await persist(number + 1)
        return number

    await persist(0)
    async with Journal.open(url) as journal:
        with anyio.fail_after(PATIENCE_SECONDS):
            seen = await journal.event_stream("till", Sold).live_query().take(3).map_async(answer, 1).run_collect()
    assert seen == [0, 1, 2]
    assert "the listener failed" not in caplog.text
