"""A journal on NATS that 0.10.0 has blocked opens whole."""

import os
import sys
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from tests.helpers import nats
from tests.integration.nats.growing import LIMIT, Sold, content, sales
from tests.integration.releases.driver import THIS_RELEASE
from tests.integration.releases.nats_writer import LARGE_AND_SMALL, MIB, REPEATING, TILLS

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.event_loops("asyncio"),
    pytest.mark.soak,
    pytest.mark.releases("0.10.0", in_ci=["0.10.0"]),
]


async def outcome(release: Path, url: str, story: str) -> str:
    command = [sys.executable, "-P", Path(__file__).with_name("nats_writer.py"), url, story]
    paths = os.pathsep.join(map(str, [release, THIS_RELEASE]))  # the second is for `tests`
    return (await anyio.run_process(command, env=os.environ | {"PYTHONPATH": paths})).stdout.decode().strip()


@pytest.mark.parametrize(
    ("story", "account_bytes", "error", "sold", "facts"),
    [
        pytest.param("large_fact", 0, "MaxPayloadError", [], {"fact": content(MIB + 1)}, id="large fact"),
        pytest.param("large_event", 0, "MaxPayloadError", LARGE_AND_SMALL, {}, id="large event"),
        pytest.param("repeated_metadata", LIMIT, "StorageError", REPEATING, {}, id="events in an account"),
        pytest.param("many_writers", LIMIT, "StorageError", None, {}, id="writers in an account"),
    ],
)
async def test_a_blocked_journal_opens_with_the_write_that_has_blocked_it(
    old, story, account_bytes, error, sold, facts
):
    with nats.own_server(account_bytes=account_bytes) as server:
        url = f"{server.url}/shop"
        async with Journal.open(url) as journal:
            await journal.event_stream("plain", Sold).persist(Sold(b"kept"))
        assert await outcome(old, f"{url}?timeout=6", story) == error
        assert await outcome(old, f"{url}?timeout=1", "nothing") != "done"

        async with Journal.open(url, read_only=True) as journal:
            assert await journal.event_stream("plain", Sold).query().run_collect() == [Sold(b"kept")]
            assert await journal.store.remembered() == facts
            found = await sales(journal, "reader").query().run_collect()
            assert found == (sold if sold is not None else [Sold()] * sum(journal.store.vector.values()))
        async with Journal.open(url) as journal:
            for till in TILLS:
                reply = await sales(journal, till).persist(Sold())
            assert reply.sequence_number == len(found) + len(TILLS)
