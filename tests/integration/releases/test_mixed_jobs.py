"""Workers of two releases share the jobs and timers of one journal."""

import asyncio
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from calliope import Journal
from calliope.domain import Every, JobFailed, JobRun, JobSucceeded, Once, Retention, Scheduler, TimerFired, Timers
from calliope.domain.jobs.streams import SNAPSHOT_EVENTS
from calliope.inspection.jobs import retry_run
from tests.integration.releases.driver import PATIENCE_SECONDS
from tests.integration.releases.job_worker import Charged


@contextmanager
def worker(release: Path, path: Path, name: str) -> Iterator[Popen[str]]:
    """Run a worker during a block. Unless the test has killed it, it must then stop without an error."""
    command = [sys.executable, "-P", Path(__file__).with_name("job_worker.py"), path, name]
    environment = os.environ | {"PYTHONPATH": str(release)}
    with Popen(command, env=environment, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "runs\n"
            yield process
            assert process.communicate(timeout=PATIENCE_SECONDS)[1] == ""
            assert process.returncode in (0, -9)
        finally:
            process.kill()


async def succeeded(journal: Journal, prefix: str, count: int, after: int = 0) -> None:
    ends = journal.live_records(after, types=JobSucceeded, prefix=f"calliope:job:billing:{prefix}", skip_removed=True)
    await ends.take(count).run_drain()


async def decline(run: JobRun) -> None:
    raise OSError("the gateway answers 503")


async def charges(journal: Journal, job_id: str) -> list[Charged]:
    return await journal.event_stream(job_id, Charged).query().run_collect()


@pytest.mark.soak
def test_old_and_new_workers_share_jobs_and_timers(old, new, tmp_path):
    path = tmp_path / "billing.db"

    async def main():
        async with asyncio.timeout(PATIENCE_SECONDS), Journal.open(path, durability="relaxed") as journal:
            scheduler, timers = Scheduler(journal, "billing"), Timers(journal, "trials")
            with worker(old, path, "old"), worker(new, path, "new"):
                for number in range(30):
                    await scheduler.schedule(f"once-{number}", "charge", Once(datetime.now(UTC)), data=number)
                    await timers.set(str(number), after=timedelta(0))
                await succeeded(journal, "once-", 30)
                await timers.fired().take(30).run_drain()
                fired = await journal.records(types=TimerFired).run_collect()
                assert len(fired) == 30
            # Each release continues from the snapshots and events of the other one.
            for release, name, count in ((new, "new", SNAPSHOT_EVENTS + 1), (old, "old", 3), (new, "new", 3)):
                await scheduler.schedule("often", name, Every(timedelta(milliseconds=5)), data=0)
                with worker(release, path, name):
                    await succeeded(journal, "often", count, await journal.head())
            await scheduler.cancel("often")
            for number in range(30):
                assert [each.month for each in await charges(journal, f"once-{number}")] == [number]
            assert {each.worker for each in await charges(journal, "often")} == {"old", "new"}
            await scheduler.schedule("often", "old", Every(timedelta(milliseconds=5)), data=1)
            await Retention(journal, keep_finished=timedelta(0)).apply()
            await scheduler.schedule("declined", "old", Once(datetime.now(UTC)), data=7)
            async with Scheduler(journal, "billing", {"old": decline}, attempts=1).running():
                await journal.live_records(
                    types=JobFailed, prefix="calliope:job:billing:declined", skip_removed=True
                ).run_first()
            await retry_run(journal, "billing", "declined")
            with worker(old, path, "old"):
                await succeeded(journal, "often", 1, await journal.head())
                await succeeded(journal, "declined", 1)
            assert await charges(journal, "declined") == [Charged(7, "old")]

    asyncio.run(main())


@pytest.mark.soak
def test_a_run_that_both_releases_began_ends_with_its_first_data(old, new, tmp_path):
    path = tmp_path / "billing.db"

    async def main():
        async with asyncio.timeout(PATIENCE_SECONDS), Journal.open(path, durability="relaxed") as journal:
            for release in (old, new, old):
                with worker(release, path, "doomed") as process:
                    if not await journal.head():
                        await Scheduler(journal, "billing").schedule("plan", "renew", Once(datetime.now(UTC)), data=1)
                    assert await asyncio.to_thread(process.stdout.readline) == "hangs\n"
                    process.kill()
            with worker(new, path, "last"):
                await succeeded(journal, "plan", 1)
            assert await charges(journal, "plan") == [Charged(1, "last")]

    asyncio.run(main())
