"""Schedulers and timers wait while the journal is unavailable, and finish running work when they stop."""

from collections.abc import AsyncIterator
from datetime import timedelta

import anyio
import pytest

from calliope.domain.jobs.events import JobFailed, JobStarted, JobSucceeded
from calliope.domain.jobs.schedule import Every, Once
from calliope.domain.jobs.timer_events import TimerFired
from calliope.domain.jobs.timers import Timers
from calliope.domain.jobs.work import JobRun
from tests.unit.domain.scheduling import MINUTE, START, UnreliableWorld, rest

pytestmark = pytest.mark.anyio


@pytest.fixture
async def world() -> AsyncIterator[UnreliableWorld]:
    world = UnreliableWorld()
    async with world.journal:
        yield world


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1, 3600])
async def test_a_scheduler_continues_after_an_outage(world: UnreliableWorld, seconds: int) -> None:
    scheduler = world.scheduler()
    await scheduler.schedule("report", "work", Every(10 * MINUTE), missed="all")
    async with scheduler.running():
        await world.clock.advance(599.5)
        await world.be_away(seconds)
        await world.clock.advance(10 * 60)
    assert world.minutes == ([10, 20] if seconds == 1 else [10, 20, 30, 40, 50, 60, 70, 80])


@pytest.mark.slow
async def test_timers_fire_after_an_outage(world: UnreliableWorld) -> None:
    timers = Timers(world.journal, "reminders", wall_clock=world.wall_clock, clock=world.clock)
    await timers.set("tea", after=timedelta(minutes=1))
    async with timers.running():
        await world.clock.advance(30)
        await world.be_away(3600)
        await timers.set("coffee", after=timedelta(minutes=1))
        await world.clock.advance(61)
    fired = await world.journal.records(types=TimerFired, event_type=TimerFired).run_collect()
    assert [record.data.timer_id for record in fired] == ["tea", "coffee"]


async def test_a_scheduler_can_start_while_the_journal_is_unavailable(world: UnreliableWorld) -> None:
    await world.scheduler().schedule("report", "work", Once(START))
    world.store.away = True
    async with world.scheduler().running():
        await world.be_away(60)
        await rest()
    assert world.minutes == [0]


@pytest.mark.slow
async def test_a_run_that_ends_during_an_outage_is_recorded_and_not_repeated(world: UnreliableWorld) -> None:
    world.lasts_seconds = 60
    await world.scheduler().schedule("report", "work", Once(START))
    async with world.scheduler().running(), world.scheduler().running():
        await world.clock.advance(30)
        await world.be_away(600)
        await world.clock.advance(600)
    assert len(world.runs) == len(world.ended) == 1
    assert len(await world.recorded(JobSucceeded)) == 1


@pytest.mark.slow
async def test_a_long_run_is_not_taken_over_after_an_outage(world: UnreliableWorld) -> None:
    """The scheduler could not renew the run's lease while the journal was unavailable."""
    world.lasts_seconds = 1800
    await world.scheduler().schedule("report", "work", Once(START))
    async with world.scheduler().running(), world.scheduler().running():
        await world.clock.advance(30)
        await world.be_away(600)
        await world.clock.advance(1800)
    assert len(world.runs) == len(world.ended) == 1


@pytest.mark.slow
async def test_a_run_whose_start_was_not_acknowledged_runs_once(world: UnreliableWorld) -> None:
    await world.scheduler().schedule("report", "work", Once(START + MINUTE))
    async with world.scheduler().running():
        await world.clock.advance(59)
        world.store.answers_lost = 1
        await world.clock.advance(60)
    assert len(world.runs) == 1
    assert len(await world.recorded(JobStarted)) == len(await world.recorded(JobSucceeded)) == 1


async def test_a_function_that_needs_an_unavailable_journal_is_tried_until_it_is_available_again(
    world: UnreliableWorld,
) -> None:
    written = world.journal.event_stream("written", JobSucceeded)

    async def write(run: JobRun) -> None:
        await written.persist(JobSucceeded(run.job_id, run.planned), event_id=run.id)

    scheduler = world.scheduler(tasks={"write": write})
    await scheduler.schedule("report", "write", Once(START + MINUTE))
    async with scheduler.running():
        await world.clock.advance(59.95)
        world.store.answers_lost = 2
        await world.clock.advance(0.05)
        await world.be_away(600)
    assert await written.version() == 1
    assert await world.recorded(JobFailed) == []


async def test_leaving_the_block_waits_for_the_runs_under_way_and_starts_no_others(world: UnreliableWorld) -> None:
    going_on, released = anyio.Event(), anyio.Event()

    async def work(run: JobRun) -> None:
        world.runs.append(run)
        going_on.set()
        await released.wait()
        world.ended.append(run)

    scheduler = world.scheduler(tasks={"work": work}, parallelism=1, stop_seconds=60)
    for job_id in ("first", "second"):
        await scheduler.schedule(job_id, "work", Once(START))
    async with anyio.create_task_group() as tasks, scheduler.running():
        await going_on.wait()
        tasks.start_soon(released_later, released)
    assert len(world.runs) == len(world.ended) == 1


async def released_later(released: anyio.Event) -> None:
    await rest()
    released.set()


async def test_leaving_the_block_cancels_a_run_that_takes_too_long(world: UnreliableWorld) -> None:
    world.lasts_seconds = 3600
    scheduler = world.scheduler(stop_seconds=0.01)
    await scheduler.schedule("report", "work", Once(START))
    async with scheduler.running():
        await rest()
    assert (len(world.runs), len(world.ended)) == (1, 0)
