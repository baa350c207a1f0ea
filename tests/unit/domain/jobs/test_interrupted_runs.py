"""A run that was interrupted, or has failed, begins again as it was. No job ends the workers for good."""

import json
import threading
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import anyio
import msgspec
import pytest

from calliope.domain import Every, JobFailed, JobRun, JobSucceeded, Once, Retention, in_thread
from calliope.domain.jobs import events
from calliope.domain.jobs.events import JobCall, RepeatedRun
from calliope.domain.jobs.work import RESUMPTIONS_MAX
from calliope.errors import CalliopeError
from calliope.inspection.jobs import failures_of, retry_run
from tests.helpers.waiting import until
from tests.unit.domain.scheduling import MINUTE, START, UnreliableWorld, rest

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[3] / "data" / "stored" / "job-runs-1.json"


@pytest.fixture
async def world() -> AsyncIterator[UnreliableWorld]:
    world = UnreliableWorld()
    async with world.journal:
        yield world


async def interrupt(world: UnreliableWorld, seconds: float = 0) -> None:
    """Let a worker begin what is due, and kill it."""
    world.lasts_seconds = 10**6
    async with world.until_killed(world.scheduler(runner="one")):
        await world.clock.advance(seconds)
    world.lasts_seconds = 0


async def work(world: UnreliableWorld, seconds: float = 0, **options: object) -> None:
    async with world.scheduler(**{"runner": "one", **options}).running():
        await world.clock.advance(seconds)
        await rest()


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0, pytest.param(800, marks=pytest.mark.slow)], ids=["short", "with snapshots"])
async def test_an_interrupted_run_keeps_its_task_and_data(world: UnreliableWorld, seconds: int) -> None:
    reminded: list[JobRun] = []
    await world.scheduler().schedule("plan", "work", Once(START), data=1)
    await interrupt(world)
    for month in (2, 3):
        await world.scheduler().schedule("plan", "remind", Once(START + 60 * MINUTE), data=month)
        await interrupt(world, seconds)
    await work(world, 3600, tasks={"work": world.work, "remind": reminded.append})
    assert world.runs == [world.runs[0]] * 4
    assert [run.data for run in world.ended + reminded] == [1, 3]


@pytest.mark.slow
async def test_a_run_keeps_its_data_after_retention_has_deleted_them(
    world: UnreliableWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("calliope.domain.jobs.streams.SNAPSHOT_EVENTS", 4)
    await world.scheduler().schedule("report", "work", Every(MINUTE), data="old")
    await work(world, 6 * 60 + 1)
    await Retention(world.journal, keep_finished=timedelta(0)).apply()
    assert await world.journal.records(types=events.JobScheduled, skip_removed=True).run_collect() == []
    await interrupt(world, 60)
    await world.scheduler().schedule("report", "work", Every(MINUTE), data="new")
    await work(world, 60)
    assert [run.data for run in world.ended[-2:]] == ["old", "new"]
    assert world.minutes[-3:] == [7, 7, 8]


async def test_large_data_of_an_old_job_can_be_changed(world: UnreliableWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("calliope.domain.jobs.streams.SNAPSHOT_EVENTS", 1)
    for letter in "ab":
        await world.scheduler().schedule("report", "work", Once(START), data=letter * 500_000)
    await work(world)
    assert world.runs[0].data[0] == "b"


@pytest.mark.parametrize("has_old_worker", [False, True])
async def test_a_renamed_task_continues_a_run_only_if_no_worker_has_the_old_one(
    world: UnreliableWorld, has_old_worker: bool
) -> None:
    renamed: list[JobRun] = []
    await world.scheduler().schedule("sync", "work", Once(START), data=1)
    await interrupt(world)
    await world.scheduler().schedule("sync", "renamed", Once(START), data=2)
    async with world.scheduler(tasks={"renamed": renamed.append}).running():
        await world.clock.advance(5)
        await work(world, 120, runner="two", **({} if has_old_worker else {"tasks": {}}))
    assert (world.ended, renamed) == (([world.runs[0]], []) if has_old_worker else ([], [world.runs[0]]))


async def test_a_busy_worker_leaves_a_renamed_task_to_others(world: UnreliableWorld) -> None:
    world.lasts_seconds = 90
    await world.scheduler().schedule("sync", "work", Every(MINUTE))
    async with world.scheduler().running():
        await world.clock.advance(70)
        await world.scheduler().schedule("sync", "renamed", Every(MINUTE))
        await world.scheduler().schedule("mail", "work", Once(START + 5 * MINUTE))
        await world.clock.advance(300)
    assert [run.job_id for run in world.runs] == ["sync", "mail"]


@pytest.mark.slow
async def test_a_run_that_kills_its_workers_fails_and_the_runs_beside_it_do_not(world: UnreliableWorld) -> None:
    kills, lethal = 0, list[JobRun]()

    async def export(run: JobRun) -> None:
        lethal.append(run)
        await anyio.sleep_forever()

    world.lasts_seconds = 5
    await world.scheduler().schedule("export", "export", Once(START))
    for job_id in ("a", "z"):
        await world.scheduler().schedule(job_id, "work", Once(START))
    for _ in range(2 * RESUMPTIONS_MAX):
        async with world.until_killed(world.scheduler(runner="one", tasks={"export": export, "work": world.work})):
            for _ in range(15):
                if len(lethal) > kills:
                    break
                await world.clock.advance(5)
            kills = len(lethal)
    assert kills == RESUMPTIONS_MAX + 1
    assert [(each.job_id, "interrupted 11 times" in each.error) for each in await world.recorded(JobFailed)] == [
        ("export", True)
    ]
    assert sorted(run.job_id for run in world.ended) == ["a", "z"]


@pytest.mark.slow
async def test_deployments_do_not_use_up_the_resumptions_of_a_long_run(world: UnreliableWorld) -> None:
    world.lasts_seconds = 60
    await world.scheduler().schedule("export", "work", Once(START))
    for _ in range(RESUMPTIONS_MAX + 3):
        await work(world)
    await work(world, 60)
    assert (len(world.ended), await world.recorded(JobFailed)) == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize("kills", [RESUMPTIONS_MAX, RESUMPTIONS_MAX + 1])
async def test_clean_stops_neither_add_to_the_kills_nor_take_any_away(world: UnreliableWorld, kills: int) -> None:
    await world.scheduler().schedule("export", "work", Once(START))
    for _ in range(kills):
        world.lasts_seconds = 60
        await work(world)
        await interrupt(world)
    await work(world)
    assert (len(world.ended), len(await world.recorded(JobFailed))) == ((1, 0) if kills == RESUMPTIONS_MAX else (0, 1))


async def test_a_stop_is_clean_even_if_a_thread_goes_on_until_its_process_is_killed(world: UnreliableWorld) -> None:
    begun, killed = threading.Event(), threading.Event()

    def export(_: JobRun) -> None:
        begun.set()
        killed.wait()

    async def deploy() -> None:
        async with world.scheduler(runner="one", tasks={"work": in_thread(export)}).running():
            await until(begun.is_set)

    async def is_stop_noted() -> bool:
        return [each.resumptions for each in await world.recorded(events.JobRenewed)] == [1, 0]

    await world.scheduler().schedule("export", "work", Once(START))
    await interrupt(world)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(deploy)
        try:
            await until(is_stop_noted)
        finally:
            killed.set()


async def test_a_function_that_ends_its_worker_is_no_clean_stop(world: UnreliableWorld) -> None:
    class Exit(BaseException):
        """Like `SystemExit`, which would end the event loop of the test."""

    async def export(_: JobRun) -> None:
        raise Exit

    await world.scheduler().schedule("export", "work", Once(START))
    for _ in range(3):
        with pytest.raises(Exit), anyio.fail_after(60):
            await world.scheduler(runner="one", tasks={"work": export}).run()
    assert [each.resumptions for each in await world.recorded(events.JobRenewed)] == [1, 2]


@pytest.mark.parametrize("schedule", [Once(START + MINUTE), Every(MINUTE)], ids=["once", "every"])
async def test_the_interrupted_run_of_a_cancelled_job_does_not_begin_again(
    world: UnreliableWorld, schedule: Once | Every
) -> None:
    await world.scheduler().schedule("export", "work", schedule)
    await interrupt(world, 60)
    assert await world.scheduler().cancel("export") == isinstance(schedule, Every)
    await work(world, 120, tasks={})
    await work(world, 120)
    assert len(world.runs) == 1
    assert "the job was cancelled" in (await failures_of(world.journal))[0].error
    await retry_run(world.journal, "office", "export")
    await work(world, 120)
    assert world.ended == world.runs[:1]
    assert await world.scheduler().jobs() == []


async def test_a_run_that_has_cancelled_its_own_job_still_begins_again(world: UnreliableWorld) -> None:
    async def poll(run: JobRun) -> None:
        await world.scheduler().cancel(run.job_id)
        await anyio.sleep_forever()

    await world.scheduler().schedule("poll", "work", Every(MINUTE))
    async with world.until_killed(world.scheduler(tasks={"work": poll})):
        await world.clock.advance(60)
    await work(world, 180)
    assert world.minutes == [1]


async def test_a_single_run_that_was_cancelled_too_late_does_not_happen_again(world: UnreliableWorld) -> None:
    world.lasts_seconds = 5
    async with world.scheduler().running():
        for _ in range(2):
            await world.scheduler().schedule("charge", "work", Once(START))
            await rest()
            assert not await world.scheduler().cancel("charge")
            await world.clock.advance(10)
    assert len(world.runs) == len(world.ended) == 1


@pytest.mark.slow
async def test_each_failed_run_is_repeated_as_it_was_and_the_schedule_stays(world: UnreliableWorld) -> None:
    world.failures = [OSError("no gateway") for _ in range(3)]
    async with world.scheduler(attempts=1).running():
        for month in (1, 2):
            await world.scheduler().schedule("renew", "work", Every(10 * MINUTE), data=month)
            await world.clock.advance(600)
        for failures_left in (2, 1):  # the first repetition fails too
            await retry_run(world.journal, "office", "renew", START + 10 * MINUTE)
            await rest()
            assert len(await failures_of(world.journal)) == failures_left
        assert world.runs[2:] == [world.runs[0]] * 2
        with pytest.raises(LookupError, match="no failed run that was planned for 2030-01-01T00:10"):
            await retry_run(world.journal, "office", "renew", START + 10 * MINUTE)
        world.lasts_seconds = 5
        await world.clock.advance(600)
        with pytest.raises(CalliopeError, match="is running"):
            await retry_run(world.journal, "office", "renew")
        await world.clock.advance(5)
    assert [(run.planned - START, run.data) for run in world.ended] == [(10 * MINUTE, 1), (30 * MINUTE, 2)]
    assert len(await world.recorded(JobSucceeded)) == 2


def test_the_stored_additions_to_the_events_of_jobs_are_read() -> None:
    call = JobCall("charge", {"month": 1})
    expected = [
        events.JobScheduled("plan", "remind", Once(START), "once", START, None, replaced=call),
        events.JobStarted("plan", "second", START, "", RepeatedRun("first", call)),
        events.JobRenewed("plan", "one", resumptions=2),
        events.JobCancelled("plan", ends_run=True),
        events.JobRenewed("plan", "one", resumptions=-1),
    ]
    sample = json.loads(SAMPLE.read_text())
    assert [msgspec.convert(each, type(event)) for each, event in zip(sample, expected, strict=True)] == expected
