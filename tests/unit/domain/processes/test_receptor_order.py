"""A receptor holds the later commands to an aggregate behind one that is parked."""

import json
from datetime import timedelta
from pathlib import Path

import anyio
import pytest

from calliope import Query, UntypedEvent
from calliope.domain import Decider, Decisions, ParkedEvents, Receptor, Repository
from calliope.domain.retention.finished import remove_finished
from tests.helpers.waiting import until
from tests.unit.domain.processes.billing import (
    CHECKPOINT,
    Bill,
    Billed,
    Greet,
    Office,
    Ordered,
    bill,
    billed,
    order,
    receptor,
    rest,
)

pytestmark = pytest.mark.anyio


@pytest.fixture
def journal(memory_journal):
    return memory_journal


def failing(journal, broken, **options):
    def decide(command, _):
        if command.number in broken:
            raise KeyError(f"currency of {command.number}")
        return Billed(command.number)

    ledgers = Repository(journal, Decider(0, decide, lambda *_: 0), Billed)
    return receptor(journal, deliver=ledgers.execute, attempts=1, **options)


async def decide(journal, decision=ParkedEvents.retry):
    (parked,) = await ParkedEvents(journal).all()
    await decision(ParkedEvents(journal), parked)
    await rest()


@pytest.mark.parametrize("decision", ["retry", "skip", "call"])
@pytest.mark.parametrize("was_killed", [False, True])
async def test_later_commands_wait_for_the_decision_and_other_aggregates_go_on(journal, decision, was_killed):
    async with failing(journal, [1]).running():
        await order(journal, Ordered(1), Ordered(2), Ordered(7, "ben"))
    if was_killed:
        await journal.snapshots.delete_snapshots(CHECKPOINT)
    await remove_finished(journal, timedelta())
    async with (repaired := failing(journal, [])).running():
        await order(journal, Ordered(3))
        assert (await billed(journal), await billed(journal, "ben")) == ([], [7])
        (record,) = await repaired.parked()
        if decision == "call":
            assert await repaired.retry(record)
        else:
            await decide(journal, getattr(ParkedEvents, decision))
        await order(journal, Ordered(4))
        await rest()
    assert await billed(journal) == ([2, 3, 4] if decision == "skip" else [1, 2, 3, 4])
    assert (await repaired.parked(), await ParkedEvents(journal).all()) == ([], [])


async def test_a_held_command_that_fails_is_parked_with_its_error_and_holds_the_next(journal):
    async with (running := failing(journal, broken := [1, 2])).running():
        await order(journal, Ordered(1), Ordered(2), Ordered(3))
        broken.remove(1)
        await decide(journal)
        assert await billed(journal) == [1]
        assert [each.data.error for each in await running.parked()] == ["KeyError: 'currency of 2'"]
        broken.clear()
        await decide(journal)
    assert await billed(journal) == [1, 2, 3]


async def test_a_held_command_that_the_code_cannot_read_is_parked(journal):
    async with failing(journal, [1]).running():
        await order(journal, Ordered(1), Ordered(2))
    async with Receptor(journal, "billing", bill, events=Ordered, commands=Greet, deliver=Office()).running():
        await decide(journal, ParkedEvents.skip)
    async with failing(journal, []).running():
        await decide(journal)
    assert await billed(journal) == [2]


async def test_listing_what_is_parked_reads_no_stream_for_each_held_command(journal, monkeypatch):
    async with failing(journal, [1]).running():
        await order(journal, Ordered(1), Ordered(2), Ordered(3))
    monkeypatch.delattr("calliope.domain.parked.own_stream")
    assert len(await ParkedEvents(journal).all()) == 1


def by_decisions(journal, *, stream="ledger-ada", check_reads=lambda command: None, check=lambda command: None):
    def reads(command):
        check_reads(command)
        return Query(types=Billed)

    def decide(command, _):
        check(command)
        return Billed(command.number)

    decisions = Decisions(journal, Decider(0, decide, lambda *_: 0), Billed, reads=reads, stream=lambda _: stream)
    return lambda to, command, command_id: decisions.execute(command, command_id=command_id)


def by_repository(journal, prefix="", **options):
    return Repository(
        journal, Decider(0, lambda bill, _: Billed(bill.number), lambda *_: 0), Billed, prefix=prefix, **options
    ).execute


def fail(command):
    raise KeyError(command.number)


def impatient(deliver):
    async def deliver_in_no_time(to, command, command_id):
        with anyio.move_on_after(0):
            await deliver(to, command, command_id=command_id)
        raise LookupError("the ledger has not answered")

    return deliver_in_no_time


FAILURES = {
    "decide": lambda journal: by_decisions(journal, check=fail),
    "reads": lambda journal: by_decisions(journal, check_reads=fail),
    "a decision with a prefix": lambda journal: by_decisions(journal, stream="shop-ledger-ada", check=fail),
    "a wrong home": lambda journal: by_repository(journal, home=lambda _: 17),
    "a timeout of a repository": lambda journal: impatient(by_repository(journal)),
    "a timeout of a decision": lambda journal: impatient(by_decisions(journal)),
}


@pytest.mark.parametrize("failure", FAILURES)
async def test_each_failure_of_execute_holds_the_later_commands(journal, failure):
    async with receptor(journal, deliver=FAILURES[failure](journal), attempts=1).running():
        await order(journal, Ordered(1))
    async with failing(journal, []).running():
        await order(journal, Ordered(2))
        assert await billed(journal) == []
        await decide(journal)
    assert await billed(journal) == [1, 2]


async def test_a_failed_decision_holds_nothing_if_the_receiver_is_not_its_stream(journal):
    async with receptor(
        journal, deliver=by_decisions(journal, stream="ledger-ada-1", check=fail), attempts=1
    ).running():
        await order(journal, Ordered(1))
    async with failing(journal, []).running():
        await order(journal, Ordered(2))
    assert await billed(journal) == [2]


async def test_a_failure_outside_a_repository_holds_nothing(journal):
    office = Office([ValueError("invalid address")])
    async with receptor(journal, deliver=office, attempts=1).running():
        await order(journal, Ordered(1), Ordered(2))
    assert office.taken == [Bill(2)]


@pytest.mark.slow
async def test_partitions_keep_the_order_too(journal):
    customers = [f"customer-{number}" for number in range(8)]

    async def all_have(numbers):
        return [await billed(journal, customer) for customer in customers] == [numbers] * len(customers)

    async def all_are_held():
        return await journal.event_stream("calliope:parked:receptor:billing", UntypedEvent).version() == 3 * 8

    async with failing(journal, broken := [1], partitions=4).running():
        for customer in customers:
            await journal.event_stream(customer, Ordered).persist([Ordered(number, customer) for number in (1, 2, 3)])
        await until(all_are_held)
        broken.clear()
        for parked in await ParkedEvents(journal).all():
            await ParkedEvents(journal).retry(parked)
        await until(lambda: all_have([1, 2, 3]))


async def test_the_stored_sample_is_read(journal):
    sample = json.loads((Path(__file__).parents[3] / "data/stored/held-commands-1.json").read_text())
    for each in sample:
        await journal.event_stream(each["stream"], UntypedEvent).persist(UntypedEvent(each["type"], each["data"]))
    async with failing(journal, []).running():
        await order(journal, Ordered(3))
        assert await billed(journal) == []
        await decide(journal)
    assert await billed(journal) == [1, 2, 3]
