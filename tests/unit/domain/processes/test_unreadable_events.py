"""An event that old code could not decode is received as soon as a worker can, without an operator."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta

import pytest

from calliope import UntypedEvent, event, upcast
from calliope.domain import CancelDeadline, ParkedEvents, Process, ProcessManager, Send, SetDeadline
from tests.unit.domain.fleet import with_fleet

pytestmark = pytest.mark.parametrize("prefix", ["", "order-"])


@dataclass(frozen=True)
class Placed:
    order: str


@dataclass(frozen=True)
class Overdue:
    order: str


@event("upgrade.settled")
@dataclass(frozen=True)
class OldSettled:
    order: str


@event("upgrade.settled", version=2)
@dataclass(frozen=True)
class NewSettled:
    order: str


@upcast(NewSettled, from_version=1)
def unchanged(payload):
    return payload


def react(state, happened):
    if isinstance(happened, Placed):
        return SetDeadline("payment", Overdue(happened.order), after=timedelta(minutes=1))
    verb = "cancel" if isinstance(happened, Overdue) else "ship"
    return [CancelDeadline("payment"), Send(Placed(happened.order), to=f"{verb} {happened.order}")]


def worker(settled, prefix, sent):
    async def deliver(to, command, *, command_id):
        sent.append(to)

    process = Process(None, lambda record: record.data.order, react)
    options = {"events": Placed | settled | Overdue, "commands": Placed, "deliver": deliver, "prefix": prefix}
    return lambda journal: ProcessManager(journal, "payment", process, **options).run()


async def pay_one_of_two(fleet):
    async with fleet.journal() as journal:
        await journal.event_stream("order-desk", Placed).persist([Placed("17"), Placed("18")])
        await asyncio.sleep(1)
        bank = journal.event_stream("order-bank", UntypedEvent)
        await bank.persist(UntypedEvent("upgrade.settled", {"order": "17"}, schema_version=2))
    await asyncio.sleep(1)


async def stop(fleet, name):
    (task := fleet.workers.pop(name)).cancel()
    await asyncio.wait([task])
    assert task.cancelled()


async def parked(fleet):
    async with fleet.journal() as journal:
        return await ParkedEvents(journal).all()


@pytest.mark.parametrize("was_killed", [False, True])
@with_fleet
async def test_upgraded_code_receives_the_event_and_releases_the_deadlines(fleet, prefix, was_killed):
    fleet.start(worker(OldSettled, prefix, sent := []), "old")
    await pay_one_of_two(fleet)
    await asyncio.sleep(120)
    await stop(fleet, "old")
    assert sent == []
    if was_killed:
        await fleet.delete_snapshots("calliope:process:payment/checkpoint", keep=0)
    fleet.start(worker(NewSettled, prefix, sent), "new")
    await asyncio.sleep(5)

    assert (sorted(sent), await parked(fleet)) == (["cancel 18", "ship 17"], [])


@pytest.mark.slow
@pytest.mark.parametrize("start", ["before the event", "before the deadline", "after the deadline"])
@with_fleet
async def test_an_old_worker_beside_an_upgraded_one_cancels_no_paid_order(fleet, prefix, start):
    fleet.start(worker(OldSettled, prefix, sent := []), "old")
    if start == "before the event":
        fleet.start(worker(NewSettled, prefix, sent), "new")
    await pay_one_of_two(fleet)
    if start != "before the event":
        await asyncio.sleep(120 if start == "after the deadline" else 0)
        fleet.start(worker(NewSettled, prefix, sent), "new")
    await asyncio.sleep(120)

    assert (sorted(sent), await parked(fleet)) == (["cancel 18", "ship 17"], [])


@with_fleet
async def test_code_that_cannot_decode_the_event_either_tries_it_once_and_writes_nothing(fleet, prefix, caplog):
    fleet.start(worker(OldSettled, prefix, sent := []), "first")
    await pay_one_of_two(fleet)
    await asyncio.sleep(120)
    await stop(fleet, "first")
    async with fleet.journal() as journal:
        head = await journal.head()
        caplog.clear()
        fleet.start(worker(OldSettled, prefix, sent), "second")
        await asyncio.sleep(600)
        assert await journal.head() == head

    assert caplog.text.count("of stream 'order-bank' is parked") == 1
    assert (sent, len(await parked(fleet))) == ([], 1)
