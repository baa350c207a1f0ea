"""Cron jobs on the days on which clocks change, compared with a check of every minute of those days."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from cronsim import CronSim

from calliope.domain.jobs.job import Job
from calliope.domain.jobs.schedule import Cron

MINUTE = timedelta(minutes=1)

CHANGES = {
    "Europe/Berlin": [(2026, 3, 29), (2026, 10, 25)],
    "America/New_York": [(2026, 3, 8), (2026, 11, 1)],
    "America/Havana": [(2026, 3, 8), (2026, 11, 1)],  # at midnight
    "Australia/Lord_Howe": [(2026, 10, 4), (2026, 4, 5)],  # by half an hour
}
"""Time zones, each with a day on which clocks go forward and one on which they go back."""

EXPRESSIONS = {
    "30 2 * * *": "fixed",
    "0 2 * * *": "fixed",
    "30 1 * * SUN": "fixed",
    "15,45 2 * * *": "fixed",
    "0 1-4 * * *": "fixed",
    "10-50/20 2,3 * * *": "fixed",
    "30 0 * * *": "fixed",
    "0 30 2 * * *": "fixed",
    "0 * * * *": "shown",
    "*/15 * * * *": "shown",
    "*/20 2 * * *": "shown",
    "30 */2 * * *": "shown",
    "0 */20 * * * *": "shown",
}


def expected(expression: str, kind: str, zone: ZoneInfo, start: datetime, end: datetime) -> list[datetime]:
    """Check the clock once a minute, like cron."""
    named = set(wall_times(expression, start, end))
    runs, seen = [], set[datetime]()
    time, before = start, start.astimezone(zone).replace(tzinfo=None)
    while time < end:
        time += MINUTE
        wall = time.astimezone(zone).replace(tzinfo=None)
        skipped = {before + MINUTE * k for k in range(1, (wall - before) // MINUTE)}
        if kind == "shown" and wall in named:
            runs.append(time)
        if kind == "fixed" and ((wall in named and wall not in seen) or named & skipped):
            runs.append(time)
        seen.add(wall)
        before = wall
    return runs


def wall_times(expression: str, start: datetime, end: datetime) -> Iterator[datetime]:
    for wall in CronSim(expression, (start - timedelta(days=1)).replace(tzinfo=None)):
        if wall > (end + timedelta(days=1)).replace(tzinfo=None):
            return
        yield wall


def runs_between(cron: Cron, start: datetime, end: datetime) -> list[datetime]:
    runs = []
    following = cron.next_after(start)
    while following is not None and following <= end:
        runs.append(following)
        following = cron.next_after(following)
    return runs


@pytest.mark.parametrize("zone", CHANGES)
@pytest.mark.parametrize(("expression", "kind"), EXPRESSIONS.items())
def test_a_cron_job_runs_as_with_cron_when_clocks_change(expression: str, kind: str, zone: str) -> None:
    cron = Cron(expression, zone)
    for day in CHANGES[zone]:
        start = datetime(*day, tzinfo=ZoneInfo(zone)).astimezone(UTC) - timedelta(hours=2)
        end = start + timedelta(hours=8)
        runs = expected(expression, kind, ZoneInfo(zone), start, end)
        assert runs_between(cron, start, end) == runs
        for time in [start + minutes * MINUTE for minutes in range(110, 310, 25)]:
            assert cron.next_after(time) == next((run for run in runs if run > time), cron.next_after(end))
            assert cron.last_until(time) == max((run for run in runs if run <= time), default=cron.last_until(start))


@pytest.mark.parametrize("missed", ["once", "all", "skip"])
@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_a_scheduler_that_was_away_handles_each_run_of_the_night_once(expression: str, missed: Any) -> None:
    """Whenever the scheduler starts again, it starts or skips past runs in order, and finishes this."""
    cron = Cron(expression, "Europe/Berlin")
    for day in CHANGES["Europe/Berlin"]:
        start = datetime(*day, tzinfo=UTC) - timedelta(hours=2)
        for minutes in range(130, 330, 20):
            now = start + minutes * MINUTE
            job = Job("nightly", "work", cron, missed, None, start, 1)
            started = plans_of(job, now)
            runs = runs_between(cron, start, now)
            assert started == (runs if missed == "all" else runs[-1:] if missed == "once" or late(runs, now) else [])


def late(runs: list[datetime], now: datetime) -> bool:
    return bool(runs) and runs[-1] >= now - MINUTE


def plans_of(job: Job, now: datetime) -> list[datetime]:
    """Return the runs that a scheduler starts now, one after the other."""
    started = []
    for _ in range(500):
        plan = job.plan(now, MINUTE)
        if plan.start is None and plan.skip_through is None:
            return started
        if plan.start is not None:
            started.append(plan.start)
        job = replaced(job, plan.start or plan.skip_through)
    raise AssertionError(f"there is no end: {started[:3]} …")


def replaced(job: Job, since: datetime | None) -> Job:
    assert since is not None
    return Job(job.job_id, job.task, job.schedule, job.missed, job.data, max(since, job.since), job.version + 1)
