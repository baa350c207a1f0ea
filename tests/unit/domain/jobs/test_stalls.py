"""Operators see a job that fails at each attempt, and one that no worker can run, before any run has failed."""

import json
from collections.abc import AsyncIterator

import pytest

from calliope import UntypedEvent
from calliope.domain import Every, Once
from calliope.domain.jobs.events import JobRenewed
from calliope.domain.jobs.unknown_tasks import UNKNOWN_SECONDS, KnownTasks
from calliope.flow import Backoff
from calliope.inspection import stalled_jobs
from calliope.inspection.stalled_jobs import all_stalls
from calliope.stores.notes import ids_with
from tests.helpers.samples import for_each_sample
from tests.unit.domain.scheduling import MINUTE, START, UnreliableWorld, rest

pytestmark = pytest.mark.anyio


@pytest.fixture
async def world() -> AsyncIterator[UnreliableWorld]:
    world = UnreliableWorld()
    async with world.journal:
        yield world


async def states(world):
    await rest()
    stalls, _ = await all_stalls(world.journal, ["office"])
    return [(stall.job_id, stall.state, stall.error) for stall in stalls]


async def test_failed_attempts_count_across_restarts_until_the_run_succeeds(world):
    world.failures = [OSError(f"no printer {number}") for number in (1, 2, 3)]
    options = {"attempts": 10, "backoff": Backoff(5, 5, jitter=0), "runner": "me"}
    await world.scheduler().schedule("report", "work", Once(START))
    async with world.scheduler(**options).running():
        assert await states(world) == [("report", "retrying, 1 attempt failed", "OSError: no printer 1")]
        await world.clock.advance(5)
    async with world.scheduler(**options).running():
        assert await states(world) == [("report", "retrying, 3 attempts failed", "OSError: no printer 3")]
        await world.clock.advance(5)
        assert (await states(world), len(world.ended)) == ([], 1)


async def test_the_failed_attempts_of_one_run_do_not_count_for_the_next(world):
    world.failures, world.lasts_seconds = [OSError("no printer")], 2
    async with (scheduler := world.scheduler()).running():
        await scheduler.schedule("report", "work", Every(MINUTE, START + MINUTE))
        await world.clock.advance(121)
        assert (await scheduler.job("report")).running == START + 2 * MINUTE
        assert await states(world) == []


async def test_a_task_that_no_worker_knows_is_shown_and_logged_once(world, caplog):
    mailer = world.scheduler(tasks={"mail": world.work})
    async with world.scheduler().running(), mailer.running():
        for job_id in ("first", "second"):
            await mailer.schedule(job_id, "wrok", Once(START))
        await mailer.schedule("later", "wrok", Once(START + 10 * MINUTE))
        await world.clock.advance(UNKNOWN_SECONDS)
        assert await states(world) == [
            (job_id, "overdue: no worker knows this task", None) for job_id in ("first", "second")
        ]
        logged = [each for each in caplog.messages if "no running scheduler 'office' has its task 'wrok'" in each]
        assert len(logged) in (1, 2)  # one of the two workers may have looked before the other had written
        async with world.scheduler(tasks={"wrok": world.work}).running():
            assert (await states(world), len(world.ended)) == ([], 2)


async def test_a_backlog_of_another_worker_is_overdue_but_its_task_is_not_unknown(world, caplog, monkeypatch):
    monkeypatch.setattr(stalled_jobs, "OVERDUE", MINUTE / 2)  # the notes of workers are not renewed by this clock
    world.lasts_seconds = 100
    busy = world.scheduler(parallelism=1, late_seconds=600)
    async with busy.running(), world.scheduler(tasks={"mail": world.work}).running():
        for job_id in ("first", "second"):
            await busy.schedule(job_id, "work", Once(START))
        await world.clock.advance(29)
        assert await states(world) == []
        await world.clock.advance(2)
        assert await states(world) == [("second", "overdue: no worker has begun it", None)]
    assert caplog.messages == []


async def test_workers_with_different_tasks_write_no_note_while_all_jobs_start(world):
    async with (scheduler := world.scheduler()).running(), world.scheduler(tasks={"mail": world.work}).running():
        await scheduler.schedule("report", "work", Every(MINUTE))
        await world.clock.advance(150)
    assert len(world.ended) == 2
    assert [each async for each in ids_with(world.journal.store, "calliope:job-tasks:")] == []


@for_each_sample("job-stalls-1.json")
async def test_stored_samples_are_read(world, sample):
    for (name, data), expected in zip(
        json.loads(sample.read_text()).items(),
        [JobRenewed("report", "me", error="OSError: no printer"), KnownTasks(("mail", "work"))],
        strict=True,
    ):
        await world.journal.event_stream(name, UntypedEvent).persist(UntypedEvent(name, data))
        assert await world.journal.event_stream(name, type(expected)).query().run_collect() == [expected]
