"""Scheduled jobs: each planned run happens once and not too early; the job decides about missed runs."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import Journal
from calliope.domain.jobs.events import JobEvent, JobFailed, JobRenewed, JobSkipped, JobStarted, JobSucceeded
from calliope.domain.jobs.schedule import Cron, Every, Once
from calliope.domain.jobs.scheduler import Scheduler
from calliope.domain.jobs.work import JobRun
from calliope.flow import Backoff
from tests.unit.domain.closed_client import request_of_closed_client
from tests.unit.domain.scheduling import MINUTE, START, World, rest

pytestmark = pytest.mark.anyio


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    async with world.journal:
        yield world


async def test_a_job_runs_once_at_its_time_and_not_before(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Once(START + 5 * MINUTE), data={"to": "ada"})
        await world.clock.advance(299)
        assert world.runs == []
        await world.clock.advance(1)
        assert world.minutes == [5]
        await world.clock.advance(3600)
    [run] = world.runs
    assert (run.job_id, run.data, run.attempt) == ("report", {"to": "ada"}, 1)
    job = await scheduler.job("report")
    assert job is not None
    assert (job.succeeded, job.failed, job.next_run, job.is_open) == (1, 0, None, False)


@pytest.mark.slow
async def test_a_job_runs_at_an_interval(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(35 * 60)
    assert world.minutes == [10, 20, 30]
    assert len({run.id for run in world.runs}) == 3


async def test_an_interval_may_begin_at_a_time_of_its_own(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("soon", "work", Every(10 * MINUTE, START + MINUTE))
        await scheduler.schedule("began", "work", Every(10 * MINUTE, START - 3 * MINUTE))
        await world.clock.advance(20 * 60)
    assert world.minutes == [1, 7, 11, 17]


@pytest.mark.slow
async def test_a_job_runs_by_a_cron_expression(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Cron("*/20 1 * * *"))
        await world.clock.advance(2 * 3600)
    assert world.minutes == [60, 80, 100]


@pytest.mark.slow
async def test_a_cancelled_job_runs_no_more(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(15 * 60)
        assert await world.scheduler().cancel("report")
        assert not await scheduler.cancel("report")
        assert not await scheduler.cancel("unheard of")
        await world.clock.advance(60 * 60)
    assert world.minutes == [10]


async def test_jobs_are_listed_until_they_end(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("weekly", "work", Cron("0 8 * * MON"))
        await scheduler.schedule("once", "work", Once(START + MINUTE))
        await scheduler.schedule("daily", "work", Every(timedelta(days=1)))
        await scheduler.cancel("daily")
        assert [job.job_id for job in await scheduler.jobs()] == ["once", "weekly"]
        await world.clock.advance(60)
        assert [(job.job_id, job.next_run) for job in await scheduler.jobs()] == [
            ("weekly", datetime(2030, 1, 7, 8, tzinfo=UTC))
        ]


async def test_a_job_that_is_scheduled_again_only_follows_the_new_schedule(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(10 * 60)
        await scheduler.schedule("report", "work", Once(START + 13 * MINUTE))
        await world.clock.advance(60 * 60)
    assert world.minutes == [10, 13]


async def test_scheduling_again_under_the_same_request_id_changes_nothing(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        for _ in range(2):
            await scheduler.schedule("report", "work", Once(START + MINUTE), request_id="once")
            await world.clock.advance(60)
    assert world.minutes == [1]


@pytest.mark.parametrize(
    ("missed", "expected", "skipped"),
    [("once", [50, 60], []), ("all", [10, 20, 30, 40, 50, 60], []), ("skip", [60], [50])],
)
async def test_missed_runs_are_handled_as_the_job_says(
    world: World, missed: Any, expected: list[float], skipped: list[float]
) -> None:
    await world.scheduler().schedule("report", "work", Every(10 * MINUTE), missed=missed)
    await world.clock.advance(55 * 60)
    async with world.scheduler().running():
        await rest()
        await world.clock.advance(10 * 60)
    assert world.minutes == expected
    assert [(event.through - START) / MINUTE for event in await world.recorded(JobSkipped)] == skipped


@pytest.mark.parametrize(("missed", "runs"), [("once", 1), ("all", 1), ("skip", 0)])
async def test_a_single_run_can_be_missed_too(world: World, missed: Any, runs: int) -> None:
    await world.scheduler().schedule("report", "work", Once(START + MINUTE), missed=missed)
    await world.clock.advance(55 * 60)
    async with world.scheduler().running():
        await rest()
    assert len(world.runs) == runs
    assert await world.scheduler().jobs() == []


async def test_a_run_that_is_only_a_little_late_is_not_missed(world: World) -> None:
    await world.scheduler().schedule("report", "work", Every(10 * MINUTE), missed="skip")
    await world.clock.advance(50 * 60 + 59)
    async with world.scheduler().running():
        await rest()
    assert world.minutes == [50]


@pytest.mark.slow
async def test_a_failing_run_is_tried_again_and_then_recorded_as_failed(world: World) -> None:
    world.failures = [OSError("unplugged"), OSError("unplugged"), OSError("burnt")]
    scheduler = world.scheduler(attempts=3)
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(25 * 60)
    assert world.minutes == [10, 10, 10, 20]
    assert [run.attempt for run in world.runs] == [1, 2, 3, 1]
    assert len({run.id for run in world.runs}) == 2
    assert await world.recorded(JobFailed) == [JobFailed("report", START + 10 * MINUTE, "OSError: burnt", 3)]
    job = await scheduler.job("report")
    assert job is not None
    assert (job.succeeded, job.failed, job.error) == (1, 1, "OSError: burnt")


async def test_a_function_that_is_not_async_runs_once(world: World) -> None:
    tasks: dict[str, Any] = {"work": world.runs.append}
    scheduler = world.scheduler(tasks=tasks)
    async with scheduler.running():
        await scheduler.schedule("once", "work", Once(START))
        await world.clock.advance(600)
    assert world.minutes == [0]
    assert len(await world.recorded(JobSucceeded)) == 1


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_a_run_that_awaits_something_cancelled_has_failed(world: World) -> None:
    async def work(run: JobRun) -> None:
        world.runs.append(run)
        if len(world.runs) == 1:
            await request_of_closed_client()

    scheduler = world.scheduler(tasks={"work": work})
    async with scheduler.running():
        await scheduler.schedule("daily", "work", Every(10 * MINUTE))
        await world.clock.advance(600)
        await world.clock.advance(1)
        await world.clock.advance(600)
    assert [(run.attempt, minute) for run, minute in zip(world.runs, world.minutes, strict=True)] == [
        (1, 10),
        (2, 10),
        (1, 20),
    ]


@pytest.mark.slow
async def test_runs_of_one_job_do_not_overlap(world: World) -> None:
    world.lasts_seconds = 15 * 60
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(50 * 60)
    assert world.minutes == [10, 20, 40]
    assert world.at_once_max == 1


async def test_parallelism_limits_how_many_jobs_run_at_once(world: World) -> None:
    world.lasts_seconds = 5
    scheduler = world.scheduler(parallelism=3)
    async with scheduler.running():
        for number in range(10):
            await scheduler.schedule(str(number), "work", Once(START + MINUTE))
        await world.clock.advance(120)
    assert world.at_once_max == 3
    assert len(world.ended) == 10


@pytest.mark.slow
async def test_only_one_of_several_schedulers_runs_a_job(world: World) -> None:
    async with world.scheduler().running(), world.scheduler().running(), world.scheduler().running():
        for number in range(10):
            await world.scheduler().schedule(str(number), "work", Every(MINUTE))
        await world.clock.advance(5 * 60)
    assert sorted(world.minutes) == sorted([1, 2, 3, 4, 5] * 10)
    assert len(await world.recorded(JobStarted)) == len(await world.recorded(JobSucceeded)) == 50


@pytest.mark.slow
async def test_a_run_starts_once_even_if_several_schedulers_notice_it_at_once(world: World) -> None:
    world.lasts_seconds = 5
    for number in range(5):
        await world.scheduler().schedule(str(number), "work", Once(START + MINUTE))
    await world.clock.advance(3600)
    async with world.scheduler().running(), world.scheduler().running(), world.scheduler().running():
        await rest()
        await world.clock.advance(10)
    assert sorted(run.job_id for run in world.runs) == ["0", "1", "2", "3", "4"]
    assert len(await world.recorded(JobStarted)) == len(await world.recorded(JobSucceeded)) == 5


async def test_an_interrupted_run_restarts_under_its_id_when_its_lease_expires(world: World) -> None:
    world.lasts_seconds = 5
    async with world.scheduler().running():
        await world.scheduler().schedule("report", "work", Once(START + MINUTE))
        await world.clock.advance(61)
    async with world.scheduler(lease_seconds=30).running():
        await world.clock.advance(29)
        assert len(world.runs) == 1
        await world.clock.advance(6)
    assert len(world.runs) == 2
    assert len({run.id for run in world.runs}) == 1
    assert len(world.ended) == 1
    assert len(await world.recorded(JobStarted)) == len(await world.recorded(JobSucceeded)) == 1


async def test_a_runner_with_the_name_of_an_ended_one_continues_its_work_immediately(world: World) -> None:
    world.lasts_seconds = 5
    async with world.scheduler(runner="one").running():
        await world.scheduler().schedule("report", "work", Once(START + MINUTE))
        await world.clock.advance(61)
    async with world.scheduler(runner="one").running():
        await world.clock.advance(5)
    assert len(world.ended) == 1


@pytest.mark.slow
async def test_the_lease_of_a_long_run_is_renewed_so_that_no_other_runner_starts_it(world: World) -> None:
    world.lasts_seconds = 300
    async with world.scheduler(lease_seconds=30).running(), world.scheduler(lease_seconds=30).running():
        await world.scheduler().schedule("report", "work", Once(START + MINUTE))
        await world.clock.advance(600)
    assert len(world.runs) == len(world.ended) == 1
    assert len(await world.recorded(JobRenewed)) in (29, 30)


async def test_a_job_of_an_unknown_task_is_left_to_other_schedulers(world: World) -> None:
    ignorant = Scheduler(world.journal, "office", wall_clock=world.wall_clock, clock=world.clock)
    async with ignorant.running():
        await ignorant.schedule("report", "work", Once(START + MINUTE))
        await world.clock.advance(90)
        assert world.runs == []
        async with world.scheduler().running():
            await world.clock.advance(1)
    assert world.minutes == [1]


@pytest.mark.slow
async def test_a_wall_clock_that_is_set_back_starts_nothing_early_and_nothing_twice(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await world.clock.advance(15 * 60)
        world.set_forward_seconds = -12 * 60
        await world.clock.advance(16 * 60)
        assert world.minutes == [10]
        await world.clock.advance(60)
    assert world.minutes == [10, 20]


async def test_an_effect_keyed_by_run_id_happens_once_however_often_the_run_starts(world: World) -> None:
    sent = world.journal.event_stream("sent", JobSucceeded)

    async def send_and_fall(run: JobRun) -> None:
        await sent.persist(JobSucceeded(run.job_id, run.planned), event_id=run.id)
        if run.attempt < 3:
            raise OSError("unplugged after all was done")

    scheduler = Scheduler(
        world.journal,
        "office",
        {"send": send_and_fall},
        backoff=Backoff(1, 1, jitter=0),
        wall_clock=world.wall_clock,
        clock=world.clock,
    )
    async with scheduler.running():
        await scheduler.schedule("report", "send", Once(START))
        await world.clock.advance(60)
    assert await sent.version() == 1


async def test_without_its_checkpoint_all_is_read_again_and_nothing_runs_twice(world: World) -> None:
    scheduler = world.scheduler()
    async with scheduler.running():
        await scheduler.schedule("report", "work", Every(10 * MINUTE))
        await scheduler.schedule("once", "work", Once(START))
        await world.clock.advance(15 * 60)
    await world.journal.snapshots.delete_snapshots("calliope:job:office/checkpoint")
    async with world.scheduler().running():
        await world.clock.advance(10 * 60)
    assert world.minutes == [0, 10, 20]


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"schedule": "0 8 * * *"}, TypeError, "must be Once, Every or Cron, not '0 8"),
        ({"missed": "twice"}, ValueError, "missed must be one of once, all, skip, not 'twice'"),
        ({"task": ""}, ValueError, "task must not be empty"),
        ({"job_id": "j" * 600}, ValueError, "at most 512 bytes"),
    ],
)
async def test_invalid_arguments_for_a_job_are_rejected(
    world: World, arguments: dict[str, Any], error: type[Exception], message: str
) -> None:
    legal: dict[str, Any] = {"job_id": "report", "task": "work", "schedule": Once(START)}
    with pytest.raises(error, match=message):
        await world.scheduler().schedule(**{**legal, **arguments})
    assert await world.scheduler().jobs() == []


@pytest.mark.slow
async def test_jobs_survive_in_a_file(tmp_path: Path) -> None:
    done = anyio.Event()

    async def work(run: JobRun) -> None:
        done.set()

    async with Journal.open(tmp_path / "jobs.db") as journal:
        await Scheduler(journal, "office").schedule("now", "work", Once(START - 9000 * 24 * 60 * MINUTE))
        await Scheduler(journal, "office").schedule("later", "work", Cron("0 0 1 1 *"))
    async with Journal.open(tmp_path / "jobs.db") as journal:
        async with Scheduler(journal, "office", {"work": work}).running():
            await done.wait()
            ended = journal.live_records(types=JobSucceeded, event_type=JobEvent)
            assert (await ended.run_first()).stream_id == "calliope:job:office:now"
        assert [job.job_id for job in await Scheduler(journal, "office").jobs()] == ["later"]
