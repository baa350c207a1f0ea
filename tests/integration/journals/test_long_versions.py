"""A stream with many writers stays small. The stored samples of long versions open on each store."""

import sqlite3
import tarfile
from contextlib import closing

import pytest

from calliope import Journal
from calliope.stores.replica.stream_versions import LONG
from tests.data.stored.write_long_versions import REQUESTS
from tests.helpers.samples import for_each_sample
from tests.integration.journals.journal_workload import Step
from tests.integration.journals.long_versions_workload import check, handle, past
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@for_each_sample("long-versions-5.tar.gz")
@pytest.mark.parametrize("urls", [sqlite_urls, postgres_urls, nats_urls])
async def test_a_stored_sample_has_its_versions_and_takes_more(sample, urls, tmp_path):
    with tarfile.open(sample) as archive:
        archive.extractall(tmp_path / "sample", filter="data")
    with urls(tmp_path / "sample", tmp_path / "store") as (url, _):
        async with Journal.open(url) as journal:
            await check(journal, [])
            reply = await handle(journal, "newcomer", "journal").persist(Step(1, 0, 0, 0, 1))
    assert reply.sequence_number == 19
    (newcomer,) = [name for name in reply.version if name.startswith("newcomer")]  # a restore adds a suffix
    assert dict(reply.version) == {**past(*REQUESTS[-1]), "till-0-0": 6, "till-0-1": 6, "till-0-2": 6, newcomer: 1}


async def age(path, pods: range) -> None:
    async with Journal.open(path, durability="relaxed") as journal:
        for pod in pods:
            stream = handle(journal, f"shop-{pod * 2654435761 % 2**32:08x}-0123456789")
            stream.observe(await stream.version())
            await stream.persist(Step(0, pod, 0, 0, 1))


async def test_the_event_of_a_new_pod_takes_less_room_than_one_whole_version(tmp_path):
    path = tmp_path / "journal.db"
    await age(path, range(300))
    before = path.stat().st_size
    await age(path, range(300, 400))
    assert (path.stat().st_size - before) / 100 < 350 * 26 / 3


@pytest.mark.parametrize("pods", [LONG - 1, LONG])
async def test_a_journal_keeps_its_format_until_its_first_long_version(tmp_path, pods):
    await age(tmp_path / "journal.db", range(pods))
    with closing(sqlite3.connect(tmp_path / "journal.db")) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (2,)
