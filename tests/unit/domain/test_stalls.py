"""A stall of the journal leaves exactly one worker with the turn, and delivers no command and runs no job twice."""

import asyncio
from dataclasses import dataclass

import pytest

from calliope.domain import Complete, Once, Process, ProcessManager, Receptor, Scheduler, Send
from calliope.domain.reacting.leader_election import LOST_SECONDS, RENEW_SECONDS, TurnLostError, queued
from calliope.flow.clock import LOOP_CLOCK
from calliope.stores.notes import page_of_ids
from tests.unit.domain.fleet import in_seconds, with_fleet, worker_name


@dataclass
class Ordered:
    order: str


@dataclass
class Bill:
    order: str


def billing(kind, billed, seconds=0):
    async def deliver(to, command, *, command_id):
        billed.append((command.order, worker_name.get()))
        await asyncio.sleep(seconds)

    def work(journal):
        options = {"events": Ordered, "commands": Bill, "deliver": deliver}
        if kind == "receptor":
            return Receptor(journal, "bills", lambda record: Send(Bill(record.data.order), to="b"), **options).run()
        react = lambda _, event: [Send(Bill(event.order), to="b"), Complete()]  # noqa: E731
        return ProcessManager(
            journal, "bills", Process(0, lambda r: r.data.order, react, lambda *_: 0), **options
        ).run()

    return work


async def order(fleet, name):
    async with fleet.journal() as journal:
        await journal.event_stream(f"order-{name}", Ordered).persist(Ordered(name))


@pytest.mark.parametrize("commit", range(12))
@with_fleet
async def test_workers_that_start_during_a_slow_commit_elect_one(fleet, commit):
    fleet.slow[commit], billed = 3, []
    fleet.start(billing("receptor", billed), 1, 2, 3)
    await asyncio.sleep(10)
    await order(fleet, "1")
    await asyncio.sleep(5)

    assert [name for name, _ in billed] == ["1"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["saga", "receptor"])
@pytest.mark.parametrize("stalls", [[9], [14.5], [40], [9] * 12], ids=["9 s", "14.5 s", "40 s", "12 times 9 s"])
@with_fleet
async def test_stalls_during_a_slow_delivery_repeat_no_command(fleet, kind, stalls):
    billed = []
    fleet.start(billing(kind, billed, seconds=sum(stalls) + 20), 1, 2, 3)
    await asyncio.sleep(10)
    await order(fleet, "1")
    await asyncio.sleep(0.5)
    fleet.slow = dict(enumerate(stalls, fleet.commits))
    await asyncio.sleep(sum(stalls) + 5)
    await order(fleet, "2")
    await asyncio.sleep(sum(stalls) + 60)

    assert [name for name, _ in billed] == ["1", "2"]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "seconds"), [("saga", 8), ("receptor", LOST_SECONDS + 1)])
@with_fleet
async def test_a_worker_that_freezes_during_a_stall_is_replaced_after_it(fleet, kind, seconds):
    billed = []
    fleet.start(billing(kind, billed, seconds=1_000), 1, 2, 3)
    await asyncio.sleep(10)
    await order(fleet, "1")
    await asyncio.sleep(0.5)
    fleet.frozen.add(billed[0][1])
    fleet.stall(30)
    await asyncio.sleep(30 + seconds)

    assert [name for name, _ in billed] == ["1", "1"]


async def begin_long_job(fleet, runners):
    async def bill(run):
        runners.append(worker_name.get())
        await asyncio.sleep(1_000)

    fleet.start(lambda journal: Scheduler(journal, "office", {"bill": bill}).run(), 1, 2, 3)
    await asyncio.sleep(1)
    async with fleet.journal() as journal:
        await Scheduler(journal, "office").schedule("june", "bill", Once(in_seconds()))
    await asyncio.sleep(3)


@pytest.mark.slow
@pytest.mark.parametrize("stalls", [[25], [33], [100], [31] * 6], ids=str)
@pytest.mark.parametrize("renewal_delay", [0, 9])
@with_fleet
async def test_a_stall_does_not_run_a_living_job_twice(fleet, stalls, renewal_delay):
    await begin_long_job(fleet, runners := [])
    fleet.cut_off.add(runners[0])  # its renewal gets the lock last, or waits for a repetition
    fleet.slow = dict(enumerate(stalls, fleet.commits))
    async with fleet.journal() as journal:
        await journal.event_stream("order", Ordered).persist(Ordered("1"))
    await asyncio.sleep(renewal_delay)
    fleet.cut_off.clear()
    await asyncio.sleep(sum(stalls) + 60)

    assert len(runners) == 1


@pytest.mark.parametrize(("stall", "seconds"), [(0, 30), (40, 40 + 15)])
@with_fleet
async def test_the_job_of_a_frozen_scheduler_is_taken_over_also_after_a_stall(fleet, stall, seconds):
    await begin_long_job(fleet, runners := [])
    fleet.frozen.add(runners[0])
    fleet.stall(stall)
    async with fleet.journal() as journal:
        await journal.event_stream("order", Ordered).persist(Ordered("1"))
    await asyncio.sleep(seconds - stall)

    assert len(runners) == 2


@with_fleet
async def test_watching_a_healthy_run_writes_nothing(fleet):
    await begin_long_job(fleet, [])
    before = fleet.commits
    await asyncio.sleep(200)

    assert fleet.commits - before <= 200 / 10 + 3 * 200 / 20  # the renewals of the run, and of three worker notes


@with_fleet
async def test_a_renewal_that_arrives_after_a_takeover_does_not_bring_the_turn_back(fleet):
    holders = set()

    async def work(journal):
        async with queued(journal, "mails", LOOP_CLOCK) as turn:
            while await turn.come():
                holders.add(worker_name.get())
                try:
                    while True:
                        await asyncio.sleep(0.1)
                        await turn.check()
                except TurnLostError:
                    holders.remove(worker_name.get())

    fleet.start(work, "first")
    await asyncio.sleep(1)
    fleet.start(work, "second")
    fleet.cut_off.add("first")
    await asyncio.sleep(LOST_SECONDS + 5)
    fleet.cut_off.clear()
    await asyncio.sleep(2 * LOST_SECONDS)

    assert holders == {"second"}


@pytest.mark.parametrize("seconds", [0.6, RENEW_SECONDS + 1])
@with_fleet
async def test_a_worker_notices_that_its_note_was_deleted_while_its_renewal_waited(fleet, seconds):
    """A worker of an earlier release deletes the note during a stall."""
    async with fleet.journal() as journal, queued(journal, "mails", LOOP_CLOCK) as turn:
        await turn.come()
        fleet.cut_off.add("client")
        await asyncio.sleep(LOST_SECONDS + 1)
        worker_name.set("other")
        (note_id,) = await page_of_ids(fleet, "calliope:turn:", limit=9)
        await journal.snapshots.delete_snapshots(note_id)
        fleet.cut_off.clear()
        await asyncio.sleep(seconds)

        with pytest.raises(TurnLostError):
            await turn.check()
