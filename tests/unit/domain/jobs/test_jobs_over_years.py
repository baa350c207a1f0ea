"""Jobs of a service that runs for years: they are scheduled at each start, and their histories grow."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from calliope.domain.jobs import schedule as schedule_module
from calliope.domain.jobs.events import JobCancelled, JobScheduled
from calliope.domain.jobs.schedule import Cron, Every, Once, Schedule
from calliope.domain.jobs.streams import SNAPSHOT_EVENTS
from calliope.domain.jobs.work import JobRun
from tests.unit.domain.scheduling import MINUTE, START, World, rest

pytestmark = pytest.mark.anyio


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    async with world.journal:
        yield world


async def start_again(world: World, schedule: Schedule, minutes: float, **options: Any) -> None:
    """Start a service like its operator: schedule the job, then run it for some minutes."""
    async with world.scheduler().running():
        await world.scheduler().schedule("report", "work", schedule, **options)
        await world.clock.advance(minutes * 60)


@pytest.mark.slow
async def test_a_service_that_restarts_often_runs_its_hourly_job(world: World) -> None:
    for _ in range(12):
        await start_again(world, Every(60 * MINUTE), minutes=25)
    assert world.minutes == [60, 120, 180, 240, 300]
    assert len(await world.recorded(JobScheduled)) == 1


async def test_a_single_run_does_not_happen_again_at_the_next_start(world: World) -> None:
    for _ in range(3):
        await start_again(world, Once(START + MINUTE), minutes=5)
    assert world.minutes == [1]


@pytest.mark.parametrize("day", [(3, 31), (10, 27)], ids=["skipped", "repeated"])
async def test_a_time_in_the_hour_when_clocks_change_counts_as_unchanged(world: World, day: tuple[int, int]) -> None:
    """Python says that such a time differs from every time in another zone, and it is read with a fixed offset."""
    at = datetime(2030, *day, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    for _ in range(2):
        await world.scheduler().schedule("once", "work", Once(at))
        await world.scheduler().schedule("every", "work", Every(MINUTE, at))
    assert len(await world.recorded(JobScheduled)) == 2


async def test_a_run_that_changes_its_data_does_not_change_the_job(world: World) -> None:
    recipients = []

    async def send(run: JobRun) -> None:
        recipients.append(run.data["to"].pop())

    async with world.scheduler(tasks={"work": send}).running():
        await world.scheduler().schedule("report", "work", Every(MINUTE), data={"to": ["ada", "grace"]})
        await world.clock.advance(150)
    assert recipients == ["grace", "grace"]


def test_an_interval_ends_with_the_calendar() -> None:
    assert Every(timedelta.max, START).next_after(START) is None


async def test_a_run_that_was_missed_while_the_service_was_stopped_is_started(world: World) -> None:
    daily = Cron("0 8 * * *")
    await start_again(world, daily, minutes=1)
    world.set_forward_seconds = 10 * 3600
    await start_again(world, daily, minutes=1)
    assert world.minutes == [8 * 60]


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [{"data": {"version": 2}}, {"missed": "all"}, {"request_id": "again"}],
    ids=lambda change: next(iter(change)),
)
async def test_other_changes_of_a_job_do_not_move_the_next_run(world: World, change: dict[str, Any]) -> None:
    await start_again(world, Every(60 * MINUTE), minutes=45)
    await start_again(world, Every(60 * MINUTE), minutes=45, **change)
    assert world.minutes == [60]
    assert world.runs[0].data == change.get("data")


async def test_data_count_as_changed_when_they_are_other_data(world: World) -> None:
    """NaN differs from itself, and 1 equals True."""
    for data in ({"limit": float("nan")}, {"limit": float("nan")}, {"limit": 1}, {"limit": True}, {"limit": True}):
        await start_again(world, Every(60 * MINUTE), minutes=1, data=data)
    assert [repr(scheduled.data["limit"]) for scheduled in await world.recorded(JobScheduled)] == ["nan", "1", "True"]


@pytest.mark.slow
async def test_another_interval_starts_counting_again(world: World) -> None:
    await start_again(world, Every(60 * MINUTE), minutes=45)
    await start_again(world, Every(30 * MINUTE), minutes=45)
    assert world.minutes == [75]


@pytest.mark.slow
async def test_a_cancelled_job_can_be_scheduled_again(world: World) -> None:
    await start_again(world, Every(60 * MINUTE), minutes=45)
    assert await world.scheduler().cancel("report")
    await start_again(world, Every(60 * MINUTE), minutes=61)
    assert world.minutes == [105]
    assert len(await world.recorded(JobScheduled, JobCancelled)) == 3


async def test_two_services_that_start_together_schedule_a_job_once(world: World) -> None:
    async with world.scheduler().running(), world.scheduler().running():
        for _ in range(2):
            await start_again(world, Once(START), minutes=1)
    assert world.minutes == [0]


@pytest.mark.slow
async def test_loading_a_job_reads_few_events_however_often_it_ran(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    scheduler = world.scheduler()
    await scheduler.schedule("report", "work", Every(MINUTE), missed="all")
    world.set_forward_seconds = 200 * 60
    async with scheduler.running():
        await rest()
    expected = await scheduler.job("report")
    assert expected is not None
    assert expected.succeeded == 200

    read: list[int] = []
    page_of = world.journal.store._page_of

    def counting(*arguments: Any) -> Any:
        page = page_of(*arguments)
        read.append(len(page.records))
        return page

    monkeypatch.setattr(world.journal.store, "_page_of", counting)
    assert await world.scheduler().job("report") == expected
    assert sum(read) <= SNAPSHOT_EVENTS + 1


async def test_the_events_count_where_a_snapshot_of_a_job_saw_more_than_there_is(world: World) -> None:
    """This happens when a journal is restored from an older backup than its snapshots."""
    scheduler = world.scheduler()
    await scheduler.schedule("report", "work", Every(MINUTE))
    job = await scheduler.job("report")
    assert job is not None
    await world.journal.snapshots.save_snapshot(job.stream_id, job, sequence_number=500)
    assert await world.scheduler().job("report") == job


@pytest.mark.slow
async def test_an_unknown_time_zone_stops_only_its_own_job(
    world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    scheduler = world.scheduler()
    await scheduler.schedule("kyiv", "work", Cron("*/10 * * * *", "Europe/Kyiv"))
    await scheduler.schedule("utc", "work", Every(10 * MINUTE))
    monkeypatch.setattr(schedule_module, "ZoneInfo", without_kyiv)
    async with world.scheduler().running():
        await world.clock.advance(25 * 60)
        assert [run.job_id for run in world.runs] == ["utc", "utc"]
        assert "job 'kyiv' cannot run here: 'Europe/Kyiv' is not a time zone" in caplog.text
        assert [(job.job_id, job.next_run) for job in await scheduler.jobs()] == [
            ("kyiv", None),
            ("utc", START + 30 * MINUTE),
        ]
    monkeypatch.undo()
    async with world.scheduler().running():
        await rest()
    assert [run.job_id for run in world.runs] == ["utc", "utc", "kyiv"]
    monkeypatch.setattr(schedule_module, "ZoneInfo", without_kyiv)
    assert await scheduler.cancel("kyiv")
    assert not await scheduler.cancel("kyiv")


async def test_a_program_without_cronsim_runs_the_other_jobs(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.scheduler().schedule("cron", "work", Cron("* * * * *"))
    await world.scheduler().schedule("plain", "work", Once(START + MINUTE))
    monkeypatch.setattr(schedule_module, "CronSim", None)
    async with world.scheduler().running():
        await world.clock.advance(90)
    assert [run.job_id for run in world.runs] == ["plain"]


def without_kyiv(name: str) -> ZoneInfo:
    if name == "Europe/Kyiv":
        raise KeyError(name)
    return ZoneInfo(name)


async def test_the_log_of_a_failed_run_has_its_traceback(world: World, caplog: pytest.LogCaptureFixture) -> None:
    world.failures = [OSError("unplugged")]
    await start_again(world, Once(datetime(2029, 1, 1, tzinfo=UTC)), minutes=1)
    assert "job 'report' failed, attempt 1 of 3" in caplog.text
    assert "raise self.failures.pop(0)" in caplog.text
    assert timedelta(0) < START - world.runs[0].planned
