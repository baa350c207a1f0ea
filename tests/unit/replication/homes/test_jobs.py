"""A job with a named home waits while that home is behind, in every worker."""

import gzip
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope import Journal
from calliope.domain import EVERY_SITE, Every, JobFailed, JobSucceeded, Once, Retention, Scheduler
from calliope.domain.jobs.events import JobScheduled
from calliope.domain.jobs.streams import SNAPSHOT_EVENTS
from calliope.inspection.jobs import retry_run
from calliope.stores.notes import page_of_ids
from replication import Node
from tests.data.stored.write_job_homes import SAMPLE
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import restore
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

PAST = Once(datetime(2020, 1, 1, tzinfo=UTC))
OFTEN = Every(timedelta(milliseconds=1))


def worker(journal, runs: set[str], hours: int = 1) -> Scheduler:
    """Return a scheduler that never calls `schedule`. Its wall clock is ahead, and stands still."""
    now = journal.now() + hours * 3_600_000_000

    async def work(run):
        runs.add(run.job_id)

    return Scheduler(journal, "office", {"work": work}, parallelism=1, wall_clock=lambda: now)


async def runs_after_a_restore(cluster) -> tuple[set[str], set[str]]:
    """Return the jobs that run while Berlin is behind, and those that run only afterwards."""
    await cluster.stop("berlin", "lisbon")
    await restore(cluster, "berlin", cluster.stores["berlin"])
    berlin = await cluster.start("berlin")
    async with worker(berlin.journal, runs := set()).running():
        await anyio.sleep(60)
        behind = set(runs)
        await cluster.start("lisbon", "berlin")
        await anyio.sleep(10)
    return behind, runs - behind


@pytest.mark.slow
@pytest.mark.parametrize("schedule", [PAST, OFTEN], ids=["single", "repeating"])
@in_virtual_time
async def test_only_the_jobs_of_a_named_home_wait_for_it(cluster, schedule, caplog):
    berlin, _ = await cluster.form(["berlin", "lisbon"])
    scheduler = Scheduler(berlin.journal, "office")
    await scheduler.schedule("named", "work", schedule, home="berlin")
    await scheduler.schedule("everywhere", "work", schedule, home=EVERY_SITE)
    await scheduler.schedule("homeless", "work", PAST)
    for job_id, homes in {"now named": (EVERY_SITE, "berlin"), "now everywhere": ("berlin", EVERY_SITE)}.items():
        for home in homes:
            await scheduler.schedule(job_id, "work", schedule, home=home)

    assert await runs_after_a_restore(cluster) == ({"everywhere", "homeless", "now everywhere"}, {"named", "now named"})
    assert caplog.text.count("jobs of scheduler 'office' wait for their home: this journal may have lost data") == 1


@pytest.mark.slow
@in_virtual_time
async def test_the_home_of_a_job_outlasts_the_events_that_retention_deletes(cluster):
    berlin, _ = await cluster.form(["berlin", "lisbon"])
    scheduler = Scheduler(berlin.journal, "office")
    homes = {"named": "berlin", "everywhere": EVERY_SITE}
    for job_id, home in homes.items():
        await scheduler.schedule(job_id, "work", Every(timedelta(seconds=20)), missed="all", home=home)
    async with worker(berlin.journal, set()).running():
        await berlin.journal.live_records(types=JobSucceeded).take(4 * SNAPSHOT_EVENTS).run_drain()
        await anyio.sleep(1)
    await Retention(berlin.journal, keep_finished=timedelta(0)).apply()
    assert await berlin.journal.records(types=JobScheduled, skip_removed=True).run_collect() == []
    await cluster.stop("berlin", "lisbon")
    await restore(cluster, "berlin", cluster.stores["berlin"])
    berlin, runs = await cluster.start("berlin"), set()
    async with worker(berlin.journal, runs, hours=2).running():
        await anyio.sleep(20)

    assert runs == {"everywhere"}


@pytest.mark.slow
@in_virtual_time
async def test_the_repetition_of_a_failed_run_waits_too(cluster):
    async def fail(run):
        raise KeyError("currency")

    berlin, _ = await cluster.form(["berlin", "lisbon"])
    scheduler = Scheduler(berlin.journal, "office", {"work": fail}, attempts=1)
    await scheduler.schedule("named", "work", PAST, home="berlin")
    async with scheduler.running():
        await berlin.journal.live_records(types=JobFailed).run_first()
    await retry_run(berlin.journal, "office", "named")

    assert await runs_after_a_restore(cluster) == (set(), {"named"})


@pytest.mark.anyio
async def test_an_unchanged_job_is_not_written_again_and_a_cancelled_one_leaves_no_note():
    async with Journal.open("memory://") as journal:
        scheduler = Scheduler(journal, "office")
        for _ in range(2):
            await scheduler.schedule("single", "work", PAST, home="berlin")
            await scheduler.schedule("repeating", "work", OFTEN, home="berlin")
        assert await journal.head() == 2
        assert len(await page_of_ids(journal.store, "calliope:job-home:", limit=9)) == 1
        await scheduler.cancel("repeating")
        assert await page_of_ids(journal.store, "calliope:job-home:", limit=9) == []


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_sample_keeps_its_homes_also_in_a_process_without_the_node(tmp_path):
    (path := tmp_path / "berlin.db").write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    runs = set()
    with anyio.fail_after(30):
        async with (
            Node.open(path, replica_id="berlin") as berlin,  # a copied journal waits for Lisbon
            Journal.open(path) as journal,
            worker(journal, runs).running(),
        ):
            await Scheduler(journal, "office").schedule("last", "work", Once(datetime.now(UTC)))
            await until(lambda: {"last", "single everywhere", "repeating everywhere"} <= runs)
            assert len(runs) == 3
            await berlin.remove("lisbon")
            await until(lambda: {"single named", "repeating named"} <= runs)
