"""A worker of 0.12.0 leaves jobs with typed data to newer workers."""

import asyncio
from datetime import UTC, datetime

import pytest

from calliope import Journal
from calliope.domain import JobRun, JobSucceeded, Once, Scheduler
from tests.integration.releases.driver import PATIENCE_SECONDS
from tests.integration.releases.job_worker import Charged
from tests.integration.releases.job_workers import worker

pytestmark = pytest.mark.releases("0.12.0")


def test_an_old_worker_runs_plain_data_and_never_gets_typed_data(old, tmp_path):
    path, got = tmp_path / "billing.db", []

    async def charge(run: JobRun[Charged | int]) -> None:
        got.append(run.data)

    async def main():
        async with asyncio.timeout(PATIENCE_SECONDS), Journal.open(path, durability="relaxed") as journal:
            scheduler, ends = (
                Scheduler(journal, "billing", {"charge": charge}),
                journal.live_records(types=JobSucceeded),
            )
            await scheduler.schedule("typed", "charge", Once(datetime.now(UTC)), data=Charged(1, "any"))
            await scheduler.schedule("plain", "charge", Once(datetime.now(UTC)), data=2)
            with worker(old, path, "old"):
                await ends.run_first()
            assert await journal.event_stream("plain", Charged).query().run_collect() == [Charged(2, "old")]
            assert (await scheduler.job("typed")).version == 1
            async with scheduler.running():
                await ends.take(2).run_drain()
            assert got == [Charged(1, "any")]

    asyncio.run(main())
