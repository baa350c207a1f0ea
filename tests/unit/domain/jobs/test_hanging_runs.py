"""A run that hangs is reported once it holds up other runs, and a time limit ends it."""

from collections.abc import AsyncIterator

import anyio
import pytest

from calliope.domain import Every, JobFailed, JobRun, Once
from tests.unit.domain.scheduling import MINUTE, START, World

pytestmark = pytest.mark.anyio


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    async with world.journal:
        yield world


@pytest.mark.slow
async def test_a_run_is_reported_once_when_its_job_misses_the_next_one(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.lasts_seconds = 10**6
    await world.scheduler().schedule("fetch", "work", Every(5 * MINUTE))
    async with world.scheduler(lease_seconds=180).running():
        await world.clock.advance(11 * 60)
        assert caplog.messages == []
        await world.clock.advance(10 * 60)
    [message] = caplog.messages
    assert message.startswith("job 'fetch' has missed its run of 2030-01-01T00:10:00+00:00")


@pytest.mark.slow
async def test_long_runs_that_hold_up_nothing_are_not_reported(world: World, caplog: pytest.LogCaptureFixture) -> None:
    world.lasts_seconds = 30 * 60
    await world.scheduler().schedule("backlog", "work", Every(60 * MINUTE), missed="all")
    for number in range(4):
        await world.scheduler().schedule(str(number), "work", Once(START))
    world.set_forward_seconds = 3 * 3600
    async with world.scheduler(lease_seconds=1800, parallelism=1).running():
        world.lasts_seconds = 10 * 60 + 1
        await world.clock.advance(2 * 3600)
    assert len(world.ended) >= 8
    assert caplog.messages == []


async def test_runs_that_keep_all_other_jobs_from_starting_are_reported(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.lasts_seconds = 10**6
    async with world.scheduler(lease_seconds=1800, parallelism=2).running():
        for job_id in "ab":
            await world.scheduler().schedule(job_id, "work", Once(START))
        await world.clock.advance(2 * 3600)
        assert caplog.messages == []
        await world.scheduler().schedule("c", "work", Once(START))
        await world.clock.advance(3600)
    [message] = caplog.messages
    assert message.startswith("due jobs cannot start here, because the runs of 'a', 'b'")


async def test_a_time_limit_ends_each_attempt_and_the_job_goes_on(world: World) -> None:
    world.lasts_seconds = 10**6
    await world.scheduler().schedule("fetch", "work", Every(5 * MINUTE))
    async with world.scheduler(timeout_seconds=20, attempts=2).running():
        await world.clock.advance(9 * 60)
        world.lasts_seconds, world.failures = 19, [OSError("unplugged"), OSError("burnt")]
        await world.clock.advance(7 * 60)
    assert [(each.error, each.attempts) for each in await world.recorded(JobFailed)] == [
        ("TimeoutError: the attempt took longer than timeout_seconds (20)", 2),
        ("OSError: burnt", 2),
    ]
    assert [run.planned for run in world.ended] == [START + 15 * MINUTE]


async def test_a_function_that_cannot_be_cancelled_is_reported_and_not_called_twice(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    async def like_a_thread(run: JobRun) -> None:
        with anyio.CancelScope(shield=True):
            await world.work(run)

    world.lasts_seconds = 50
    await world.scheduler().schedule("fetch", "work", Once(START))
    async with world.scheduler(timeout_seconds=20, tasks={"work": like_a_thread}).running():
        await world.clock.advance(60)
    assert "but its function has not returned" in caplog.text
    assert (len(world.runs), await world.recorded(JobFailed)) == (1, [])


@pytest.mark.parametrize(("seconds", "error"), [(0, ValueError), ("5", TypeError)])
async def test_an_invalid_time_limit_is_rejected(world: World, seconds: object, error: type[Exception]) -> None:
    with pytest.raises(error, match="timeout_seconds"):
        world.scheduler(timeout_seconds=seconds)
