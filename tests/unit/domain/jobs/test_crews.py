"""Workers divide jobs and timers by a hint, and race only when the hint is wrong."""

import asyncio
import time
from collections import Counter
from random import Random

import pytest

from calliope.domain import Once, Scheduler, TimerFired, Timers
from calliope.domain.reacting import following
from tests.unit.domain.fleet import in_seconds, with_fleet, worker_name


class Office:
    """Runs jobs, whose data are their seconds, and timers."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.late: dict[str, float] = {}
        self.workers: dict[str, object] = {}

    def start(self, *names, task="mail", **options):
        async def work(journal):
            scheduler = Scheduler(journal, "office", {task: self.call}, **options)
            await asyncio.gather(scheduler.run(), Timers(journal, "office").run())

        self.fleet.start(work, *names)

    async def call(self, run):
        assert run.job_id not in self.late
        self.late[run.job_id], self.workers[run.job_id] = time.time() - run.planned.timestamp(), worker_name.get()
        await asyncio.sleep(run.data)

    async def add(self, kind, *ids, after=0.0, seconds=0.0, **options):
        async with self.fleet.journal() as journal:
            scheduler, timers, at = Scheduler(journal, "office"), Timers(journal, "office"), in_seconds(after)
            await asyncio.gather(
                *[
                    timers.set(str(each), at=at)
                    if kind == "timer"
                    else scheduler.schedule(str(each), kind, Once(at), data=seconds, **options)
                    for each in ids
                ]
            )

    async def lateness(self, kind) -> dict[str, float]:
        if kind != "timer":
            return self.late
        async with self.fleet.journal() as journal:
            fired = await journal.records(types=TimerFired, event_type=TimerFired).run_collect()
        return {each.data.timer_id: (each.timestamp - each.data.due).total_seconds() for each in fired}

    async def get_acquainted(self, kind):
        await asyncio.sleep(1)
        for number in range(8):
            await self.add(kind, f"first-{number}", after=0.5)
            await asyncio.sleep(3)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "commits"), [("mail", 3), ("timer", 2)])
@with_fleet
async def test_one_item_costs_eight_workers_about_what_it_costs_one(fleet, kind, commits):
    office = Office(fleet)
    office.start(*range(8))
    await office.get_acquainted(kind)
    before = fleet.event_commits
    for number in range(10):
        await office.add(kind, number, after=0.5)
        await asyncio.sleep(3)

    assert len(late := await office.lateness(kind)) == 18
    assert max(late.values()) < 0.1
    assert fleet.event_commits - before <= 10 * (commits + 2)


@pytest.mark.slow
@with_fleet
async def test_workers_divide_a_backlog(fleet):
    office = Office(fleet)
    office.start(*range(4), parallelism=4)
    await office.add("mail", *range(400), after=5, seconds=0.05)
    await asyncio.sleep(10)

    assert len(office.late) == 400
    assert max(office.late.values()) < 400 * 0.05 / 4 / 2
    assert fleet.refused < 200


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "records"), [("mail", 3), ("timer", 2)])
@with_fleet
async def test_the_first_worker_saves_the_shared_checkpoint_and_the_others_seldom(fleet, monkeypatch, kind, records):
    savers, save = Counter(), following.save_checkpoint

    async def counted(*arguments):
        savers[worker_name.get()] += 1
        await save(*arguments)

    office = Office(fleet)
    office.start(*range(4))
    await office.get_acquainted(kind)
    monkeypatch.setattr(following, "CHECKPOINT_RECORDS", 8 * records)
    monkeypatch.setattr(following, "save_checkpoint", counted)
    for number in range(12 * 8 - 8):  # the first eight items count too
        await office.add(kind, number, after=0.5)
        await asyncio.sleep(3)

    assert max(savers.values()) == 11
    assert savers.total() <= 11 + 11 + 6 + 4  # a worker that has won each race does not know the others yet


@pytest.mark.slow
@with_fleet
async def test_the_end_of_a_run_shares_its_commit_with_the_next_start(fleet):
    office = Office(fleet)
    office.start("lone", parallelism=1)
    await office.add("mail", *range(50), after=5)
    before = fleet.event_commits
    await asyncio.sleep(10)

    assert (len(office.late), fleet.event_commits - before) == (50, 51)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["mail", "timer"])
@pytest.mark.parametrize("left", range(3))
@with_fleet
async def test_any_worker_soon_stands_in_for_frozen_ones(fleet, kind, left):
    office = Office(fleet)
    office.start(*range(3), late_seconds=1)
    await office.get_acquainted(kind)
    fleet.frozen = {0, 1, 2} - {left}
    await office.add(kind, *range(600 if kind == "timer" else 10), after=1, missed="skip")
    await asyncio.sleep(5)

    assert len(late := await office.lateness(kind)) == (608 if kind == "timer" else 18)
    assert max(late.values()) < 2


@pytest.mark.slow
@with_fleet
async def test_a_job_waits_for_no_worker_that_lacks_its_task_and_not_long_for_a_full_one(fleet):
    office = Office(fleet)
    office.start(*range(3), parallelism=1)
    office.start("renderer", task="video")
    await office.get_acquainted("mail")
    await office.add("mail", "long-1", "long-2", seconds=1_000)
    for number in range(10):
        await asyncio.sleep(2)
        await office.add("mail", f"mail-{number}")
        await office.add("video", f"video-{number}")
    await asyncio.sleep(2)

    assert max(office.late[f"video-{number}"] for number in range(10)) < 0.1
    assert max(office.late[f"mail-{number}"] for number in range(10)) < 1


@pytest.mark.slow
@with_fleet
async def test_a_lone_scheduler_starts_the_earliest_job_first_although_its_predecessor_has_left_a_note(fleet):
    office = Office(fleet)
    office.start("old")
    await office.add("mail", "first")
    await asyncio.sleep(1)
    fleet.frozen.add("old")
    for number in Random(1).sample(range(40), 40):
        await office.add("mail", number, after=number - 100, seconds=0.1)
    office.start("new", parallelism=1)
    await asyncio.sleep(10)

    assert list(office.late) == ["first", *map(str, range(40))]
