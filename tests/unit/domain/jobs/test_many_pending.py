"""A start finds many pending timers and jobs with one query, and the rest one by one. It loses none of them."""

from datetime import timedelta

import pytest

from calliope.domain import Every, Once, TimerFired, Timers
from calliope.inspection.jobs import timers_of
from tests.unit.domain.scheduling import MINUTE, START, World, rest

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("records_per_lookup", [1, 100], ids=["in part", "all"])]


@pytest.fixture(autouse=True)
def _cheap_lookups(records_per_lookup: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("calliope.domain.jobs.looking_back.RECORDS_PER_LOOKUP", records_per_lookup)
    monkeypatch.setattr("calliope.domain.jobs.timers.CHECKPOINT_RECORDS", 1)  # each start has a long backlog
    monkeypatch.setattr("calliope.domain.jobs.streams.SNAPSHOT_EVENTS", 4)


async def test_each_pending_timer_fires_once_after_a_restart() -> None:
    world = World()
    async with world.journal as journal:
        timers, others = (Timers(journal, name, wall_clock=world.wall_clock, clock=world.clock) for name in "ab")
        async with timers.running():
            for number in range(20):
                await timers.set(str(number), after=MINUTE, data="first")
            await timers.set("1", after=2 * MINUTE, data="again")
            await timers.cancel("2")
            await others.set("3", after=timedelta(0), data="other")
            await rest()
        await timers.cancel("4")
        await timers.set("5", after=2 * MINUTE, data="again")
        assert len([timer for timer in await timers_of(journal, complete=True) if timer.name == "a"]) == 18
        async with timers.running():
            await world.clock.advance(180)
        fired = [record.data async for record in journal.records(types=TimerFired, event_type=TimerFired)]
    assert sorted((int(each.timer_id), each.data) for each in fired) == [
        (number, "again" if number in (1, 5) else "first") for number in range(20) if number not in (2, 4)
    ]


@pytest.mark.slow
async def test_each_pending_job_runs_once_after_a_restart() -> None:
    world = World()
    async with world.journal:
        scheduler = world.scheduler()
        async with scheduler.running():
            for number in range(20):
                await scheduler.schedule(str(number), "work", Once(START + (number or 1) * MINUTE))
            await scheduler.schedule("often", "work", Every(MINUTE))
            await world.clock.advance(3 * 60)
        await scheduler.cancel("4")
        await scheduler.schedule("5", "work", Once(START + 6 * MINUTE), data="again")
        assert await scheduler.jobs() == [
            await scheduler.job(each) for each in sorted([*map(str, range(5, 20)), "often"])
        ]
        async with scheduler.running():
            await world.clock.advance(17 * 60)
    assert sorted(int(run.job_id) for run in world.runs if run.job_id != "often") == [0, 1, 2, 3, *range(5, 20)]
    assert [run.data for run in world.runs if run.job_id == "5"] == ["again"]
    assert len(world.runs) == 19 + 20
