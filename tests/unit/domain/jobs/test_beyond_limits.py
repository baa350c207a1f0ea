"""Every timer fires and every job runs, also if more are due together than one step takes."""

import pytest

from calliope.domain.jobs import timers
from calliope.domain.jobs.schedule import Once
from calliope.domain.jobs.timer_events import TimerFired
from calliope.domain.reacting import agenda
from tests.unit.domain.scheduling import MINUTE, START, World, rest

pytestmark = pytest.mark.anyio

IDS = [str(number) for number in range(7)]


async def test_more_timers_than_fire_together_all_fire_after_many_were_cancelled(monkeypatch):
    monkeypatch.setattr(timers, "FIRING_MAX", 2)
    monkeypatch.setattr(agenda, "_FORGOTTEN_MAX", 0)
    world = World()
    async with world.journal:
        reminders = timers.Timers(world.journal, "reminders", wall_clock=world.wall_clock, clock=world.clock)
        async with reminders.running():
            for timer_id in IDS:
                await reminders.set(timer_id, at=START + MINUTE)
            for number in range(3 * len(IDS)):
                await reminders.set(f"cancelled {number}", at=START + MINUTE)
                await rest()
                await reminders.cancel(f"cancelled {number}")
            await world.clock.advance(60)
            await rest()
            fired = world.journal.records(types=TimerFired, event_type=TimerFired)
            assert sorted([record.data.timer_id async for record in fired]) == IDS


async def test_more_jobs_than_start_together_all_run_on_time():
    world = World()
    async with world.journal, world.scheduler(parallelism=2).running():
        for job_id in IDS:
            await world.scheduler().schedule(job_id, "work", Once(START + MINUTE))
        await world.clock.advance(120)
        assert world.minutes == [1] * len(IDS)
