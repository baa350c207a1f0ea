"""Timers, jobs, processes and receptors keep what they need, and work on a journal that has lost events."""

from datetime import timedelta

import anyio
import pytest

from calliope import EventsRemovedError
from calliope.copying import copy_journal
from calliope.domain import (
    Complete,
    Every,
    Once,
    ParkedEvents,
    Process,
    ProcessManager,
    Receptor,
    Rejection,
    Retention,
    Send,
    Timers,
)
from calliope.domain.reacting import following
from calliope.domain.reacting.following import Checkpoint
from tests.helpers.waiting import until
from tests.unit.domain.processes.billing import CHECKPOINT, Bill, Office, Ordered, bill
from tests.unit.domain.scheduling import MINUTE, START, World
from tests.unit.retention.journals import DAY, Site, numbers, stored, write

pytestmark = pytest.mark.anyio


async def order(journal, *order_numbers, customer="ada"):
    await journal.event_stream("orders", Ordered).persist([Ordered(number, customer) for number in order_numbers])


def receptor(journal, office, react=bill, **options):
    return Receptor(journal, "billing", react, events=Ordered, commands=Bill, deliver=office, attempts=1, **options)


def manager(journal, office, **options):
    def react(state, event):
        return [Send(Bill(event.number), to="ledger"), *([Complete()] if event.number == 9 else [])]

    process = Process(0, lambda record: record.data.customer, react, lambda state, event: state + 1)
    return ProcessManager(journal, "a:b", process, events=Ordered, commands=Bill, deliver=office, attempts=1, **options)


@pytest.mark.parametrize("follower", [receptor, manager])
async def test_a_follower_skips_unhandled_events_only_on_request(bare, follower):
    office = Office()
    await order(bare, 1, 2)
    await bare.delete_events(prefix="orders")
    with pytest.raises(EventsRemovedError):
        await follower(bare, office).run()
    async with follower(bare, office, skip_removed=True).running():
        await until(lambda: office.taken)
    await write(bare, ["orders"] * 2)
    await order(bare, 3)
    await bare.delete_events(prefix="orders")
    async with follower(bare, office).running():
        await until(lambda: len(office.taken) == 2)
    assert office.taken == [Bill(2), Bill(3)]


async def test_a_quiet_follower_saves_its_place(bare, monkeypatch):
    monkeypatch.setattr("calliope.domain.reacting.following.CHECKPOINT_SECONDS", 0.001)
    office = Office()
    await order(bare, 0)
    async with receptor(bare, office).running():
        with anyio.fail_after(120):
            while await bare.snapshots.load_snapshot(CHECKPOINT, Checkpoint) is None:
                pass
        await order(bare, 1)
        await until(lambda: office.taken)


async def test_a_parked_event_that_was_deleted_stays_parked_with_that_reason(bare):
    await order(bare, 1)
    parked = ParkedEvents(bare)
    async with receptor(bare, Office(), lambda record: 1 / 0).running():
        await stored(bare, "event-parked")
        await bare.delete_stream("orders")
        await parked.retry(*await parked.all())
        await stored(bare, "event-parked", 2)
    assert "archived or deleted" in (await parked.all())[0].error


async def test_a_receptor_keeps_its_parked_commands(site, bare):
    office = Office([Rejection("no"), KeyError(), Rejection("no")])
    await order(bare, 1, 2, 3, 4)
    async with receptor(bare, office).running():
        await until(lambda: office.taken)
    site.day = 2
    await Retention(bare, keep_finished=DAY).apply()
    assert await numbers(bare, "calliope:receptor:billing") == [2, 3]
    assert await receptor(bare, office).retry(*await receptor(bare, office).parked())


async def test_a_process_is_deleted_when_it_is_finished_and_cannot_start_again(site, bare):
    office, retention = Office([KeyError()]), Retention(bare, keep_finished=DAY)
    async with manager(bare, office).running():
        await order(bare, 9, customer="parked")
        await stored(bare, "process.command-parked")
        await order(bare, 1, customer="open")
        await order(bare, 9, customer="done")
        await stored(bare, "process.command-delivered", 2)
        site.day = 2
        assert (await retention.apply()).streams == 0  # there is no checkpoint yet
    assert (await retention.apply()).streams == 1
    async with manager(bare, office).running():
        await order(bare, 2, customer="open")
        await until(lambda: Bill(2) in office.taken)
    assert [(await manager(bare, office).status(each)).state for each in ("parked", "open", "done")] == [1, 2, 0]
    assert list(await manager(bare, office).parked()) == ["parked"]


@pytest.mark.slow
@pytest.mark.parametrize("snapshot_every", [0, 4])
async def test_the_old_events_of_a_process_that_goes_on_move_to_the_archive(site, whole, bare, snapshot_every):
    office, options = Office(), {"state_type": int, "snapshot_every": snapshot_every}
    for count in range(1, 5):
        async with manager(whole, office, **options).running():
            await order(whole, count)
            await stored(whole, "process.command-delivered", count)
    retention = Retention(whole, archive_processes=DAY)
    assert (await retention.apply()).events == 0
    site.day = 2
    assert (await retention.apply()).events >= 7
    assert (await retention.apply()).events == 0
    assert await numbers(whole, "calliope:process:a%3Ab:ada") == list(range(1, 13))
    if snapshot_every:
        assert (await manager(bare, office, **options).status("ada")).state == 4
    async with manager(whole, office, **options).running():
        await order(whole, 9)
        await stored(whole, "process.command-delivered", 5)
    assert office.taken == [Bill(number) for number in (1, 2, 3, 4, 9)]
    assert (await manager(whole, office).status("ada")).state == 5
    site.day = 4
    assert (await Retention(whole, keep_finished=DAY).apply()).streams == 1
    assert await numbers(whole, "calliope:process:a%3Ab:ada") == []


async def test_a_command_without_an_answer_is_not_archived(site, whole, bare):
    async with manager(whole, Office([KeyError()])).running():
        await order(whole, 1)
        await stored(whole, "process.command-parked")
        await order(whole, 9)
        await stored(whole, "process.completed")
    site.day = 2
    assert (await Retention(whole, archive_processes=DAY).apply()).events == 1
    assert (await Retention(bare, keep_finished=DAY).apply()).streams == 0
    with pytest.raises(ValueError, match="opened without archive"):
        await Retention(bare, archive_processes=DAY).apply()


async def test_a_late_event_starts_a_deleted_process_again_in_a_running_manager(site, bare, monkeypatch):
    monkeypatch.setattr(following, "CHECKPOINT_RECORDS", 1)
    office = Office()
    async with manager(bare, office, state_type=int, snapshot_every=4).running():
        await order(bare, 9)
        await stored(bare, "process.command-delivered")
        await order(bare, 1, customer="grace")  # the checkpoint of the first order is saved before this one is read
        await stored(bare, "process.command-delivered", 2)
        site.day = 2
        assert (await Retention(bare, keep_finished=DAY).apply()).streams == 1
        await order(bare, 2)
        await order(bare, 3, customer="grace")
        await until(lambda: Bill(3) in office.taken)
    assert (await manager(bare, office).status("ada")).state == 1
    assert await bare.snapshots.list_snapshots("calliope:process:a%3Ab:ada") == []


@pytest.mark.slow
@pytest.mark.parametrize("snapshot_every", [0, 1])
async def test_a_process_continues_in_a_copy_with_lower_positions(bare, snapshot_every):
    office, options = Office(), {"state_type": int, "snapshot_every": snapshot_every, "after": "now"}
    await write(bare, "a" * 30)
    async with manager(bare, office, **options).running():
        await order(bare, 1)
        await stored(bare, "process.command-delivered")
    await bare.delete_events(prefix="a")
    async with Site().bare() as copy:
        await copy_journal(bare, copy)
        async with manager(copy, office, **options).running():
            await order(copy, 2)
            await until(lambda: len(office.taken) == 2)
    assert office.taken == [Bill(1), Bill(2)]


async def test_timers_keep_their_last_event_until_they_have_fired(site, bare):
    fired, timers = [], Timers(bare, "t", wall_clock=site.now)
    await write(bare, ["t-soon"] * 2)  # a program's stream with the id that earlier releases gave the timer
    await bare.delete_events(prefix="t-")
    for _ in range(2):
        await timers.set("late", after=100 * DAY)
        await timers.set("soon", after=timedelta(0))
        async with Timers(bare, "t", wall_clock=site.now).running():
            fired.append(await timers.fired().run_first())
        assert (await Retention(bare, keep_finished=DAY).apply()).streams == 0
        site.day += 2
        assert (await Retention(bare, keep_finished=DAY).apply()).streams == 1
    assert fired[0].id != fired[1].id  # a receptor derives the ids of its commands from them
    assert await timers.due("soon") is None
    assert await numbers(bare, "calliope:timer:t:late") == [2]
    site.day += 100
    async with timers.running():
        assert (await timers.fired().run_first()).data.timer_id == "late"


@pytest.mark.slow
async def test_a_job_continues_from_its_snapshot_even_without_a_checkpoint(monkeypatch):
    monkeypatch.setattr("calliope.domain.jobs.streams.SNAPSHOT_EVENTS", 4)
    world = World()
    async with world.journal as journal:
        await world.scheduler().schedule("often", "work", Every(MINUTE), missed="all")
        for turn in (1, 2):
            await world.scheduler().schedule("once", "work", Once(START + turn * MINUTE))
            world.set_forward_seconds = 600 * turn
            async with world.scheduler(stop_seconds=120).running():
                await until(lambda turn=turn: len(world.ended) == 11 * turn)
            world.set_forward_seconds += 1
            assert (await Retention(journal, keep_finished=timedelta(0)).apply()).streams == 1
            await journal.snapshots.delete_snapshots("calliope:job:office/checkpoint")
            assert len(await numbers(journal, "calliope:job:office:often")) <= 9
        assert [job.succeeded for job in await world.scheduler().jobs()] == [20]
        assert len({run.id for run in world.runs}) == 22
